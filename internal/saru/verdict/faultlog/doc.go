// Package faultlog turns the beginning and the end of every director's faults into events, of
// which package changes makes one line each. It has no I/O and no clock.
//
// It reads the reports of all directors. So one director's log tells what was wrong on any of
// them, also after that one has restarted.
//
// What must hold:
//
//   - A fault that several directors have is one event, and so is its end.
//   - A fault that the verdict leaves out, because it follows from another, gets no event.
//   - A fault has ended only if its director says so. Silence or a restart ends nothing.
package faultlog
