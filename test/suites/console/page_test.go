package console

import (
	"fmt"
	"net/http"
	"path/filepath"
	"testing"
	"time"

	"saru/test/lib/lab"
)

const sharesConfig = `
[share]
target = "local"
probe_ports = [80]
[[share]]
id = 2
addresses = ["10.9.0.101"]
interface = "eth0"
target = "local"
probe_ports = [80]
mode = "single"
prefer = ["d1"]
failback = true
[timing]
lease = "2s"
delay = "0s"`

// pressAndConfirm presses a button, confirms its dialog, and waits for the result.
func (b *browser) pressAndConfirm(button, result string) {
	b.Helper()
	b.tabTo(button)
	b.press("Enter")
	b.awaitText("dialog[open]", button+`\?`)
	b.press("Tab", "Enter")
	b.awaitText("#results", result)
}

func (b *browser) search(field, text string) {
	b.Helper()
	b.tabTo(field)
	b.call("Input.insertText", jsonObject{"text": text})
	b.press("Enter")
}

// The test visits every part of the console, by keyboard alone.
func TestConsoleWorksByKeyboardInBrowser(t *testing.T) {
	needBrowser(t)
	s := newConsoleCluster(t, lab.Topology{Directors: 3})
	var last *lab.Process
	for _, d := range s.directors {
		s.serve(d.Node, "tcp4", ":80", http.NotFoundHandler())
		last = s.startSaru(d, d.Name, sharesConfig)
	}
	// saru must not see the recorded syncd and checkd, which only the console is to show.
	d1 := s.Directors[0]
	web, address, token := s.startConsole("--syncd", socketPath(d1, "recorded-syncd"), "--checkd", socketPath(d1, "recorded-checkd"))
	b := s.startBrowser()
	b.call("Page.navigate", jsonObject{"url": address})
	b.awaitText(".verdict", "the token is missing")
	b.call("Page.navigate", jsonObject{"url": address + "#" + token})
	b.awaitText(".verdict", "Healthy.*3 of 3 directors serve; probes are accepted through each")
	b.awaitText(".share", `(d\d.*active\s+ready.*3\d %\s+0\s+\d+ m?s\s+answered\s+[\d.,]+\s.*){3}`)

	b.checkSyncdAndCheckdPanels()
	b.screenshotOnAllScreens("two-shares")
	b.checkCancelledDialogs()
	b.checkCommands()
	b.checkDeadDirectorAndEscaping(last)

	s.must(web.Terminate(time.Minute))
	b.awaitText("#cluster", "^No answer.*'saru web' does not answer")
	if web.ExitCode() != 0 {
		t.Errorf("saru web ended with status %d", web.ExitCode())
	}
}

func (b *browser) checkSyncdAndCheckdPanels() {
	b.await("^Last changes$", func() string {
		return fmt.Sprint(b.eval("[...document.querySelectorAll('main > section h2')].filter((h) => h.offsetParent).map((h) => h.innerText).join()"))
	})
	b.awaitText("#changes", "started")
	b.screenshot("proxies", "light", 1280)
	for _, daemon := range []string{"syncd", "checkd"} {
		b.serve(b.Directors[0].Node, "unix", socketPath(b.Directors[0], "recorded-"+daemon), http.FileServer(http.Dir(filepath.Join(b.recording, daemon))))
	}
	b.awaitText("#mirror", `In the mirror\s+4.*synced.*d2.*up`)
	b.search("Service, server or state", "none such")
	b.awaitText("#services", "No service matches")
	b.search("Client's address or network", "10.9.0.11")
	b.awaitText("#connections", `4 listed.*10.9.0.11:\d+.*ESTABLISHED`)
	b.search("Service, server or state", "10.9.0")
	b.awaitText("#services", `4 of 5.*storefront.*10.9.0.23:80\s+down.*refused.*api`)
}

// checkCancelledDialogs checks that neither Escape nor a second Enter confirms a dialog, and
// that the focus survives the page's updates.
func (b *browser) checkCancelledDialogs() {
	b.pressAndConfirm("Move share 2 to d3", "d3 has share 2")
	b.awaitText("#changes", "move requested; 10.9.0.101 went from d1 to d3")
	for _, key := range []string{"Escape", "Enter"} {
		b.tabTo("Drain d1")
		b.press("Enter")
		b.awaitText("dialog[open]", "saru drain d1")
		if key == "Escape" {
			b.screenshot("question", "light", 1280)
		}
		b.press(key)
	}
	b.awaitText("#results", "^$")
	b.awaitText("#cluster", "pinned to d3.*d3 · 100 %")
	if b.focusedLabel() != "Drain d1" {
		b.Errorf("the focus is on %v", b.focusedLabel())
	}
}

func (b *browser) checkCommands() {
	b.pressAndConfirm("Freeze planned moves", "Planned moves are stopped")
	b.awaitText(".verdict", `Degraded.*Cause\s+planned moves are stopped\s+Remedy\s+.*saru unfreeze`)
	b.pressAndConfirm("Drain d2", "Drain d2 failed.*saru unfreeze")
	b.screenshot("phone-frozen", "dark", 360)
	b.pressAndConfirm("Unfreeze planned moves", "Planned moves resume")
	b.awaitText("#results .bad", "^$")
	b.awaitText(".share tbody tr:nth-child(2)", `^d2.*drained`)
	b.awaitText(".bar", `^d1 · 50 %\s+d3 · 50 %$`)
	b.pressAndConfirm("Undrain d2", "d2 may take a share again")
	b.awaitText(".bar", "d2 · 3")
	b.awaitText("#changes", "d2 undrained at the request of d1; it got 33 % of 10.9.0.100 from d1 and d3")
}

func (b *browser) checkDeadDirectorAndEscaping(saru *lab.Process) {
	d3 := b.directors[2]
	b.must(saru.Kill())
	b.awaitText(".verdict", `Degraded.*2 of 3 directors serve.*Cause\s+d3 is unreachable\s+Remedy.*Since.*ago`)
	b.awaitText(".share tbody tr:nth-child(3)", `^d3.*unreachable`)
	b.awaitText("#changes .trouble", "d3 unreachable; its 33 % of 10.9.0.100 went to d1 and d2; 10.9.0.101 went to d1")
	b.screenshotOnAllScreens("two-shares-director-down")

	const markup = "<i>d4</i>&amp;"
	b.startSaru(d3, markup, sharesConfig)
	b.awaitText(".bar", markup)
	b.awaitText("#changes", markup+" started")
	b.pressAndConfirm("Drain "+markup, markup+" is drained")
	if got := b.eval("try { document.body.innerHTML = 'x' } catch (e) { e.name }"); got != "TypeError" {
		b.Errorf("the policy allows markup from text: %v", got)
	}
}
