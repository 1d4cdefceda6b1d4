package main

// An order asks to switch a director's power, or its drain, to the opposite.
type order struct {
	director int
	drain    bool
}

// pressKey applies a key to the view, and returns the order that the key completes, if any.
func (v *view) pressKey(key byte) (o order, ok bool) {
	o = order{director: int(key) - '1', drain: v.asksForDrain}
	v.asksForDrain = false
	switch {
	case key == 's' || key == 'S':
		v.showsStatus, v.status = !v.showsStatus, ""
	case !v.started:
	case key == 'd' || key == 'D':
		v.asksForDrain = !o.drain
	case o.director >= 0 && o.director < len(v.directors):
		return o, true
	}
	return order{}, false
}

// An escapeFilter recognizes the sequences of arrow and function keys, whose digits and letters
// must not count as keys: F5 sends ESC [ 1 5 ~.
type escapeFilter struct{ afterEscape, inSequence bool }

func (f *escapeFilter) isKey(b byte) bool {
	switch {
	case f.inSequence:
		// A letter or a tilde ends the sequence. The Linux console's F1 to F5 have a second bracket.
		f.inSequence = b < '@' || b == '['
	case f.afterEscape && (b == '[' || b == 'O'):
		f.afterEscape, f.inSequence = false, true
	default:
		f.afterEscape = b == '\x1b'
		return true
	}
	return false
}

// chooseAction returns what an order means now, or the reason why it is not carried out.
func chooseAction(directors []director, o order) (a action, refusal string) {
	switch d := directors[o.director]; {
	case d.state == off && o.drain:
		return "", d.name + " has no power; restore it first."
	case d.state == off:
		return restore, ""
	case d.state == drained && o.drain:
		return undrain, ""
	case d.state == serving && countServing(directors) == 1:
		return "", d.name + " is the last director that serves; bring another back first."
	case o.drain:
		return drain, ""
	}
	return cut, ""
}

func countServing(directors []director) (n int) {
	for _, d := range directors {
		if d.state == serving {
			n++
		}
	}
	return n
}
