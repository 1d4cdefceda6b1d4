package setup

import (
	"slices"
	"strings"

	checks "saru/internal/checkd/settings"
	"saru/internal/keywords"
)

// taskPrefix begins a remark that asks the operator to do something. All other remarks inform.
const taskPrefix = keywords.TaskPrefix

// addTaskf adds a remark about something without which the service is not the same as before.
func (s *importedConfig) addTaskf(at checks.FileLine, format string, args ...any) {
	s.Remarkf(at, taskPrefix+format, args...)
}

func (s *importedConfig) addRemarkf(file, format string, args ...any) {
	s.Remarkf(checks.FileLine{File: file}, format, args...)
}

// sortedRemarks returns the remarks in the order of the files, but with the tasks last.
func (s *importedConfig) sortedRemarks() []string {
	var facts, tasks []string
	for _, remark := range slices.Concat(s.checkdRemarks, s.Remarks()) {
		if strings.Contains(remark, ": "+taskPrefix) {
			tasks = append(tasks, remark)
		} else {
			facts = append(facts, remark)
		}
	}
	return slices.Concat(facts, tasks)
}
