package engine

import "testing"

func TestRestartTakesTheShapeAndKeepsTheWeight(t *testing.T) {
	e := newPair(t).engines[0]
	was := e.config
	e.core.SetWeight(e.now(), 70)
	e.restart(e.now(), was.Shape+1)
	if is := e.config; is.Shape != was.Shape+1 || is.Incarnation == was.Incarnation || is.Weight != 70 {
		t.Errorf("after the restart: %+v; before: %+v", is, was)
	}
}
