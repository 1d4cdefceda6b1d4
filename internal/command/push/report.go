package push

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"saru/internal/base/printable"
	"saru/internal/command/ssh"
	"saru/internal/config"
	"saru/internal/saru/settings"
)

// printLines prints a line for each director. describe is asked about all but witnesses.
func (r *run) printLines(describe func(*director) string) {
	width := 0
	for _, d := range r.directors {
		width = max(width, len(d.host))
	}
	for _, d := range r.directors {
		var clauses []string
		if d.failure != "" {
			clauses = append(clauses, "FAILED: "+d.failure)
		}
		if d.plan.IsWitness {
			clauses = append(append(clauses, "a witness, which keeps its own file"), d.plan.Notes...)
		} else if d.failure == "" || d.hasNewFiles {
			clauses = append(clauses, describe(d))
		}
		// A reply is text from another machine.
		text := printable.Line(strings.ReplaceAll(strings.Join(clauses, "; "), "\n", "; "), '?')
		fmt.Fprintf(r.Out, "%-*s  %s\n", width, d.host, text)
	}
}

func describeReadiness(d *director) string {
	return strings.Join(append([]string{"ready"}, d.plan.Notes...), "; ")
}

// describeFiles returns the clauses about a director's files, with the verbs in the wanted tense.
func (d *director) describeFiles(wrote, removed string) (clauses []string) {
	add := func(verb string, names []string) {
		if len(names) > 0 {
			clauses = append(clauses, verb+" "+strings.Join(names, ", "))
		}
	}
	add(wrote, d.plan.Written)
	add(removed, d.plan.Removed)
	if d.isLocal {
		clauses = append(clauses, "this director")
	} else if clauses == nil {
		clauses = append(clauses, "has the files already")
	}
	add("keeps its own", d.plan.KeptSettings)
	return clauses
}

func (r *run) describePlan(d *director) string {
	clauses := d.describeFiles("would write", "would remove")
	if len(d.plan.Running) > 0 {
		clauses = append(clauses, "would reload")
	}
	if stopped := strings.Join(d.plan.Stopped, ", "); stopped != "" && r.Start {
		clauses = append(clauses, "would start "+stopped)
	} else if stopped != "" {
		clauses = append(clauses, "not running: "+stopped)
	}
	return strings.Join(append(clauses, d.plan.Notes...), "; ")
}

func (r *run) describeResult(d *director) string {
	if !d.hasNewFiles && !d.isLocal {
		return "keeps its old files"
	}
	return strings.Join(slices.Concat(d.describeFiles("wrote", "removed"), d.outcome, d.plan.Notes), "; ")
}

// printLeftOut names the nodes of cluster.join that the arguments have left out.
func (r *run) printLeftOut() {
	leftOut := slices.DeleteFunc(slices.Clone(r.source.peers), func(addr string) bool {
		return slices.ContainsFunc(r.directors, func(d *director) bool { return d.plan.Addr == addr || d.host == addr })
	})
	if len(leftOut) > 0 {
		fmt.Fprintf(r.Out, "left out: %s; push again later, so that all directors have the same files\n", strings.Join(leftOut, ", "))
	}
}

// explainRefusal returns the error for a failed validation, with the command that leaves the failed
// directors out.
func (r *run) explainRefusal() error {
	if r.directors[0].failure != "" {
		return config.Invalidf("nothing was changed; remove the cause, and push again")
	}
	if i := slices.IndexFunc(r.directors, func(d *director) bool { return d.plan.HasNewerFiles }); i >= 0 {
		return fmt.Errorf("nothing was changed; make your edit on %s and push from there, or add --force to replace its newer files with this director's", r.directors[i].host)
	}
	var others []string
	for _, d := range r.directors[1:] {
		if d.failure == "" {
			others = append(others, d.host)
		}
	}
	words := []string{"saru push"}
	if r.ConfigPath != settings.DefaultPath {
		words = append(words, "--config", ssh.QuoteWords(r.ConfigPath))
	}
	if r.SSH != ssh.DefaultCommand {
		words = append(words, "--ssh", ssh.QuoteWords(r.SSH))
	}
	if r.Start {
		words = append(words, "--start")
	}
	if r.Force {
		words = append(words, "--force")
	}
	if r.DryRun {
		words = append(words, "--dry_run")
	}
	// Without an argument the push would go to all again.
	words = append(words, cmp.Or(strings.Join(others, " "), r.source.addr))
	return fmt.Errorf("nothing was changed; remove the cause, or go on without %s by: %s", strings.Join(r.listFailed(), ", "), strings.Join(words, " "))
}
