package prober

import "testing"

func TestMailbox(t *testing.T) {
	heard := map[string]*held{"d1": {}, "d2": {}}
	box := func(share int, self, token string) *mailbox { return &mailbox{share, self, token, map[string]letter{}} }
	d1, d2 := box(1, "d1", "a"), box(1, "d2", "b")
	if b := d1.write("d2", true, "news"); b != nil {
		t.Errorf("%s is sent while gossip works", b)
	}
	d1.take(0, d2.write("d1", false, ""), heard)
	answer := d1.write("d2", true, "news")
	for name, m := range map[string]*mailbox{"the asker": d2, "its next run": box(1, "d2", "c"), "another share": box(2, "d2", "b")} {
		m.take(0, answer, heard)
		if text, ok := m.bulletin("d1"); ok != (m == d2) || ok && text != "news" {
			t.Errorf("%s has %q, %v", name, text, ok)
		}
	}
}
