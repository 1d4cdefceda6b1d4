package cli

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// IsInteractive reports whether a person can read a question on out, and answer it on in.
func IsInteractive(in io.Reader, out io.Writer) bool {
	file, isFile := in.(*os.File)
	if !isFile || !IsTerminal(file) || !IsTerminal(out) {
		return false
	}
	// A job in the background would be stopped by reading its terminal.
	foreground, err := unix.IoctlGetUint32(int(file.Fd()), unix.TIOCGPGRP)
	return err != nil || int(foreground) == unix.Getpgrp()
}

// Confirm asks a question, and reports whether the answer is yes.
func Confirm(ctx context.Context, in io.Reader, out io.Writer, question string) bool {
	fmt.Fprint(out, question, " [y/N] ")
	answers := make(chan string, 1)
	// The read cannot be cancelled. After an interrupt it ends with the process.
	go func() {
		line, _ := bufio.NewReader(in).ReadString('\n')
		answers <- strings.ToLower(strings.TrimSpace(line))
	}()
	select {
	case answer := <-answers:
		return answer == "y" || answer == "yes"
	case <-ctx.Done():
		return false
	}
}
