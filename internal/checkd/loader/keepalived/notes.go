package keepalived

import (
	"slices"
	"strconv"
	"strings"
	"unicode"

	"saru/internal/checkd/loader/keywords"
)

// A keywordWalker compares the statements of a file with the table of keywords. Its remarks omit
// the arguments, which may be secret.
type keywordWalker struct {
	*reader
	hasServices, hasScripts bool
	canMail                 bool
}

// remarkOnKeywords names the statements whose effect is lost, and those that keepalived ignores.
// Call it after all else is read, because it looks at which statements were used.
func (r *reader) remarkOnKeywords(root *Statement) {
	w := &keywordWalker{reader: r, hasScripts: hasScripts(root), hasServices: root.peekChild("virtual_server") != nil}
	w.canMail = r.globalDefs.peekChild("smtp_server").Arg(0) != "" && !r.globalDefs.peekChild("notification_email").isEmpty()
	w.walkBlock(root)
}

func (w *keywordWalker) walkBlock(block *Statement) {
	isUsedByName := map[string]bool{}
	for _, n := range block.Children {
		if n.isUsed {
			isUsedByName[n.Name] = true
		}
	}
	for _, n := range block.Children {
		k, isKnown := keywords.Find(block.tableName(), n.Name)
		switch {
		case !isKnown:
			w.remarkOnIgnored(n)
		case k.Treatment == keywords.Refused:
			w.Errorf(n.At, "%s %s", n.Name, k.Text)
		case k.IsVRRP && !w.file.ReplacesVRRP:
			// keepalived may go on with VRRP beside checkd, so one remark for each instance is enough.
			if n.Name == "vrrp_instance" || strings.HasPrefix(n.Name, "static_") {
				w.Remarkf(n.At, "%s is not taken: checkd has no addresses or routes; 'saru init --from' converts VRRP", n.Name)
			}
		case k.Treatment == keywords.Named && w.holds(k.Condition, n):
			if k.IsTask && w.file.ReplacesVRRP {
				w.Taskf(n.At, "%s", k.Note(n.Name))
			} else {
				w.Remarkf(n.At, "%s", k.Note(n.Name))
			}
		case k.Shape != keywords.Line && !n.hasBlock:
			// Version 0.2.0 took other blocks without braces, such as a bare TCP_CHECK.
			if n.isUsed && slices.Contains([]string{"virtual_server", "real_server", "url", "host"}, n.Name) {
				w.MarkIncomplete(n.At, `%s lacks its "{"`, n.Name)
			}
			w.Remarkf(n.At, "%s lacks its braces and is read as empty; keepalived takes the following lines for its content", n.Name)
		case k.Shape == keywords.Line && n.hasBlock:
			w.Remarkf(n.At, "%s has no block, so the lines in its braces are not taken", n.Name)
		case k.Shape == keywords.Block:
			w.walkBlock(n)
		case k.Treatment == keywords.Converted && !k.IsVRRP && !n.isUsed && isUsedByName[n.Name]:
			w.Remarkf(n.At, "%s is not taken: keepalived ignores a second one too", n.Name)
		}
	}
}

// remarkOnIgnored names a statement that keepalived does not know in its place.
func (w *keywordWalker) remarkOnIgnored(n *Statement) {
	places := keywords.KeepalivedPlaces(n.Name)
	here := slices.IndexFunc(places, func(p keywords.Place) bool { return p.Block == n.parent.tableName() })
	var why string
	switch {
	case strings.ContainsFunc(n.Name, unicode.IsControl):
		w.Errorf(n.At, "%q contains a control character", n.Name)
		return
	case n.isUsed:
		w.Remarkf(n.At, "%s is taken, although keepalived ignores it in %s", n.Name, n.parent.Name)
		return
	case len(places) == 0 && n.parent.Name == "authentication" && len(n.Args) == 0:
		// The word may be a password that has slipped to the next line.
		w.Remarkf(n.At, "a lone word in authentication is not taken: the cluster's key protects all messages")
		return
	case len(places) == 0:
		why = "keepalived does not know it either; check its spelling"
	case here >= 0:
		why = "keepalived knows it only as " + places[here].Name
	case n.parent.parent == nil:
		why = "keepalived ignores it too outside " + places[0].Block + "; check the braces above"
	default:
		why = "keepalived ignores it too in " + n.parent.Name + "; check the braces above"
	}
	if n.hasBlock && n.parent.parent != nil {
		why += `. keepalived also ends ` + n.parent.Name + ` at its "}", while here the lines after that are read`
	}
	addRemark := w.Remarkf
	if !n.hasBlock && n.isInside("virtual_server") {
		// Many tutorials have such lines, as nat_mask.
		addRemark = w.Detailf
	}
	addRemark(n.At, "%s is not taken: %s", n.Name, why)
}

func (s *Statement) isInside(block string) bool {
	return s.parent != nil && (s.parent.Name == block || s.parent.isInside(block))
}

// holds reports whether a statement has the effect that its note describes.
func (w *keywordWalker) holds(c keywords.Condition, n *Statement) bool {
	// keepalived ignores a value that is no number, so it counts as 0.
	number, _ := strconv.ParseFloat(n.Arg(0), 64)
	switch c {
	case keywords.IfOn:
		return !n.IsOff()
	case keywords.IfOff:
		return n.IsOff()
	case keywords.IfAboveZero:
		return number > 0
	case keywords.IfBelowThirty:
		return number > 0 && number < 30
	case keywords.IfNotEmpty:
		return !n.isEmpty()
	case keywords.IfMailed:
		return w.canMail
	case keywords.IfScripts:
		return w.hasScripts
	case keywords.IfServices:
		return w.hasServices
	case keywords.IfOldHTTP:
		return n.Arg(0) != "1.1"
	case keywords.IfSyncOptions:
		return slices.Contains(n.Args, "ttl") || slices.Contains(n.Args, "maxlen")
	}
	return true
}

var scriptKeywords = []string{
	"script", "misc_path", "quorum_up", "quorum_down", "notify_up", "notify_down",
	"notify", "notify_master", "notify_backup", "notify_fault", "notify_stop",
}

func hasScripts(n *Statement) bool {
	return slices.Contains(scriptKeywords, n.Name) || slices.ContainsFunc(n.Children, hasScripts)
}

// peekChild returns the last child with the name, and does not mark it as used.
func (s *Statement) peekChild(name string) *Statement {
	for _, child := range slices.Backward(s.Children) {
		if child.Name == name {
			return child
		}
	}
	return nil
}

func (s *Statement) isEmpty() bool { return s == nil || len(s.Children)+len(s.Args) == 0 }

// tableName returns the name that the table of keywords has for this block.
func (s *Statement) tableName() string {
	if s.parent == nil {
		return keywords.KeepalivedConf
	}
	return s.Name
}

// shapeOf returns what keepalived expects behind a keyword in this block.
func (s *Statement) shapeOf(keyword string) keywords.Shape {
	k, _ := keywords.Find(s.tableName(), keyword)
	return k.Shape
}

func (s *Statement) isList() bool {
	return s.parent != nil && s.parent.shapeOf(s.Name) == keywords.List
}
