package setup

import (
	"cmp"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"saru/internal/checkd/loader/keywords"
	checks "saru/internal/checkd/settings"
)

// taskPrefix begins a remark that asks the operator to do something. All other remarks inform.
const taskPrefix = keywords.TaskPrefix

// addTaskf adds a remark about something without which the service is not the same as before.
func (ic *importedConfig) addTaskf(at checks.FileLine, format string, args ...any) {
	ic.Remarkf(at, taskPrefix+format, args...)
}

func (ic *importedConfig) addRemarkf(file, format string, args ...any) {
	ic.Remarkf(checks.FileLine{File: file}, format, args...)
}

var remarkPlacePattern = regexp.MustCompile(`^(.*?)(?::(\d+))?: `)

// sortedRemarks returns the remarks in the order of the files, but with the tasks last.
func (ic *importedConfig) sortedRemarks() []string {
	type placedRemark struct {
		taskCount, line int
		file, text      string
	}
	var remarks []placedRemark
	for _, text := range slices.Concat(ic.checkdRemarks, ic.Remarks()) {
		r := placedRemark{taskCount: min(1, strings.Count(text, ": "+taskPrefix)), text: text}
		if m := remarkPlacePattern.FindStringSubmatch(text); m != nil {
			// A remark on a whole file has no line, and comes first.
			r.file = m[1]
			r.line, _ = strconv.Atoi(m[2])
		}
		remarks = append(remarks, r)
	}
	slices.SortStableFunc(remarks, func(a, b placedRemark) int {
		return cmp.Or(a.taskCount-b.taskCount, strings.Compare(a.file, b.file), a.line-b.line)
	})
	var texts []string
	for _, r := range remarks {
		texts = append(texts, r.text)
	}
	return texts
}

// listTasks returns the first tasks, each after a line break. They explain an error that keeps the
// remarks from being printed.
func (ic *importedConfig) listTasks() (text string) {
	const most = 5
	tasks := slices.DeleteFunc(ic.sortedRemarks(), func(remark string) bool { return !strings.Contains(remark, ": "+taskPrefix) })
	for _, task := range tasks[:min(len(tasks), most)] {
		text += "\n" + strings.Replace(task, taskPrefix, "", 1)
	}
	return text
}
