// Try runs three directors, two real servers and a client in network namespaces. It shows
// which of them answer, and lets the user cut a director's power. See "make try".
//
// On a kernel with IPVS the directors run saru, syncd and checkd. On another they run saru
// and a small HTTP proxy. The namespaces end with this process.
package main

import (
	"bufio"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"
)

func main() {
	bin := flag.String("bin", "bin", "folder with saru, syncd and checkd")
	flag.Parse()
	var err error
	if servers := os.Getenv(envProxy); servers != "" {
		err = runProxy(strings.Split(servers, ","))
	} else {
		err = runInteractively(*bin)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "try:", err)
		os.Exit(1)
	}
}

const help = "Type 1, 2 or 3 and Enter to cut or restore a director's power, s for 'saru status', q to quit."

func runInteractively(bin string) (err error) {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	began := time.Now()
	s, err := newSite(bin)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.close()) }()
	if err := s.start(); err != nil {
		return err
	}
	// typed is nil until all directors serve.
	var typed <-chan string
	for tick := time.Tick(time.Second); ; {
		t := s.sendRound()
		if typed == nil && s.allServe(t) {
			fmt.Printf("All three serve, after %.1f s. Now kill one.\n%s\n\n", time.Since(began).Seconds(), help)
			typed = readLines(os.Stdin)
		}
		if typed != nil {
			fmt.Println(s.formatTally(t))
		} else if time.Since(began) > 3*time.Minute {
			return fmt.Errorf("not all directors serve:\n%s", s.status())
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick:
		case line, more := <-typed:
			if !more || line == "q" {
				return nil
			}
			if err := s.handleInput(line); err != nil {
				return err
			}
		}
	}
}

func (s *site) handleInput(line string) error {
	for _, d := range s.Directors {
		switch {
		case d.Name != line && d.Name != "d"+line:
		case d.Running():
			fmt.Printf("Cutting the power of %v.\n", d)
			return d.PowerCut()
		default:
			fmt.Printf("Booting %v.\n", d)
			return errors.Join(d.Boot(), s.startDaemons(d))
		}
	}
	if line == "s" {
		fmt.Println(s.status())
	}
	fmt.Println(help)
	return nil
}

// readLines sends the lines of r to a channel, until r or the process ends.
func readLines(r io.Reader) <-chan string {
	c := make(chan string)
	go func() {
		defer close(c)
		for in := bufio.NewScanner(r); in.Scan(); {
			c <- strings.TrimSpace(in.Text())
		}
	}()
	return c
}
