package console

import (
	"net/http"
	"path/filepath"
	"testing"
	"time"

	"saru/test/lab"
)

const shares = `
[[share]]
addresses = ["10.9.0.100"]
interface = "eth0"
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
[timing]
lease = "2s"
delay = "0s"`

// command presses a button, and confirms its question.
func (b *browser) command(button, result string) {
	b.Helper()
	b.tabTo(button)
	b.press("Enter")
	b.shows("dialog[open]", button+`\?`)
	b.press("Tab", "Enter")
	b.shows("#results", result)
}

func (b *browser) find(field, text string) {
	b.Helper()
	b.tabTo(field)
	b.call("Input.insertText", object{"text": text})
	b.press("Enter")
}

// One visit to the console, by keyboard alone.
func TestPage(t *testing.T) {
	s := newSite(t, lab.Topology{Directors: 3})
	var last *lab.Process
	for _, d := range s.Directors {
		s.serve(d.Node, "tcp4", ":80", http.NotFoundHandler())
		last = s.saru(d, d.Name, shares)
	}
	web, address, token := s.web()
	b := s.browser()
	b.call("Page.navigate", object{"url": address})
	b.shows(".verdict", "the token is missing")
	b.call("Page.navigate", object{"url": address + "#" + token})
	b.shows(".verdict", "Healthy.*3 of 3 directors serve; clients are answered through each")
	b.shows(".share", `(d\d.*ready.*answered.*ms left.*){3}`)

	b.otherDaemons()
	b.screenshot("light", "light", 1280)
	b.screenshot("dark", "dark", 1280)
	b.cancelledQuestions()
	b.commands()
	b.deathAndMarkup(last)

	s.must(web.Terminate(time.Minute))
	b.shows("#cluster", "^No answer.*'saru web' does not answer")
	if web.ExitCode() != 0 {
		t.Errorf("saru web ended with status %d", web.ExitCode())
	}
}

func (b *browser) otherDaemons() {
	b.shows("#mirror", "no daemon answers on .*syncd")
	b.shows("#services", "no daemon answers on .*checkd")
	for _, daemon := range []string{"syncd", "checkd"} {
		b.serve(b.Directors[0].Node, "unix", socket(b.Directors[0], daemon), http.FileServer(http.Dir(filepath.Join(b.out, daemon))))
	}
	b.shows("#mirror", `In the mirror\s+4.*synced.*d2.*up`)
	b.find("Service, server or state", "none such")
	b.shows("#services", "No service matches")
	b.find("Client's address or network", "10.9.0.11")
	b.shows("#connections", `4 listed.*10.9.0.11:\d+.*ESTABLISHED`)
	b.find("Service, server or state", "10.9.0")
	b.shows("#services", `4 of 5.*storefront.*10.9.0.23:80\s+down.*refused.*api`)
}

// Neither Escape nor a second Enter confirms, and the focus outlives the updates.
func (b *browser) cancelledQuestions() {
	b.command("Move share 2 to d3", "d3 has share 2")
	b.shows("#events", `d3\s+share 2: took 0-255`)
	for _, key := range []string{"Escape", "Enter"} {
		b.tabTo("Drain d1")
		b.press("Enter")
		b.shows("dialog[open]", "saru drain d1")
		if key == "Escape" {
			b.screenshot("question", "light", 1280)
		}
		b.press(key)
	}
	b.shows("#results", "^$")
	b.shows("#cluster", "pinned to d3.*d3 · 100%")
	if b.focused() != "Drain d1" {
		b.Errorf("the focus is on %v", b.focused())
	}
}

func (b *browser) commands() {
	b.command("Freeze planned moves", "Planned moves are stopped")
	b.shows(".verdict", "d1, d2, d3: planned moves are stopped")
	b.command("Drain d2", "Drain d2 failed.*saru unfreeze")
	b.screenshot("phone-frozen", "dark", 360)
	b.command("Unfreeze planned moves", "Planned moves resume")
	b.shows("#results .bad", "^$")
	b.shows(".bar", `^d1 · 50%\s+d3 · 50%$`)
	b.command("Undrain d2", "d2 may take a share again")
	b.shows(".bar", "d2 · 3")
	b.shows("#events", `d2\s+undrain was requested from "d1"`)
}

func (b *browser) deathAndMarkup(saru *lab.Process) {
	d3 := b.Directors[2]
	b.must(saru.Kill())
	b.shows(".verdict", "Degraded.*2 of 3 directors serve.*d3 is unreachable")
	b.shows("#events .trouble", "d3 is unreachable")
	b.screenshot("failure", "dark", 1280)
	b.screenshot("phone", "light", 390)

	const markup = "<i>d4</i>&amp;"
	b.saru(d3, markup, shares)
	b.shows(".bar", markup)
	b.shows("#events", markup+`\s+took`)
	b.command("Drain "+markup, markup+" is drained")
	if got := b.eval("try { document.body.innerHTML = 'x' } catch (e) { e.name }"); got != "TypeError" {
		b.Errorf("the policy allows markup from text: %v", got)
	}
}
