package settings

import (
	"fmt"
	"strings"
	"testing"

	"saru/internal/config"
)

func formatServices(target, list string) string {
	return fmt.Sprintf(`cluster.key_file = "KEY"
[share]
mode = "routed"
addresses = ["10.9.0.100", "2001:db8::100", "198.51.100.0/24"]
target = %q
services = [%s]
`, target, list)
}

func listServices(count int) (list string) {
	for i := range count {
		list += fmt.Sprintf(`"10.9.0.100:%d",`, i+1)
	}
	return list
}

func TestServicesAreRead(t *testing.T) {
	for list, want := range map[string]string{
		``:                                       "[]",
		`"10.9.0.100:80", "10.9.0.100:80/udp"`:   "[10.9.0.100:80 10.9.0.100:80/udp]",
		`"10.9.0.100:80", " 10.9.0.100:80/TCP "`: "[10.9.0.100:80]",
		`"[2001:DB8:0::100]:65535/UDP"`:          "[[2001:db8::100]:65535/udp]",
		`"198.51.100.10:53", "198.51.100.0:53"`:  "[198.51.100.10:53 198.51.100.0:53]",
		`"[::ffff:10.9.0.100]:80"`:               "[10.9.0.100:80]",
	} {
		s, err := loadFirstShare(t, formatServices("local", list))
		if err != nil {
			t.Errorf("%s: %v", list, err)
		} else if got := fmt.Sprint(s.NamedServices()); got != want {
			t.Errorf("%s gives %s, want %s", list, got, want)
		}
	}
	if _, err := loadFirstShare(t, formatServices("local", listServices(MaxServices))); err != nil {
		t.Error(err)
	}
}

func TestWrongServicesAreRefusedWithARemedy(t *testing.T) {
	wantByFile := map[string]string{
		formatServices("ipvs", `"10.9.0.100:80"`):            `set target = "local"`,
		formatServices("local", `"10.9.0.101:80"`):           "add 10.9.0.101 to share.addresses",
		formatServices("local", `80`):                        "services",
		formatServices("local", listServices(MaxServices+1)): "at most 64",
	}
	for _, text := range []string{
		"", "80", ":80", "10.9.0.100", "10.9.0.100:0", "10.9.0.100:65536", "10.9.0.100:http", "10.9.0.100:80-81", "www:80", "2001:db8::100:80",
		"10.9.0.100/udp", "10.9.0.100:80/", "10.9.0.100:80/sctp", "10.9.0.100:53/tcp/udp", "198.51.100.0/24:80", "10.9.0.100:80\n10.9.0.100:81",
	} {
		wantByFile[formatServices("local", fmt.Sprintf("%q", text))] = fmt.Sprintf("%q is no service; write it as in", text)
	}
	for file, want := range wantByFile {
		_, err := loadFirstShare(t, file)
		if config.ExitStatus(err) != config.BadInputStatus || !strings.Contains(err.Error(), want) {
			t.Errorf("want %q, got %v for\n%s", want, err, file)
		}
	}
}

// The directors compare services by their texts.
func FuzzParseService(f *testing.F) {
	for _, text := range []string{"10.9.0.100:80", " [2001:DB8::100]:53/UDP", "[::ffff:10.9.0.100]:1/tcp", "[fe80::1%eth0]:80"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		v, ok := ParseService(text)
		if !ok {
			return
		}
		if again, ok := ParseService(v.String()); !ok || again != v || !v.Addr.IsValid() || v.Port == 0 {
			t.Errorf("%q gives %v, and that gives %v", text, v, again)
		}
	})
}
