package loader

import (
	"errors"
	"strings"
	"testing"
	"testing/fstest"
)

// keepalived.conf(5) runs a script without a user as keepalived_script, if that user exists.
func TestScriptsThatLoseKeepalivedsDefaultUserAreNamed(t *testing.T) {
	const check = "MISC_CHECK {\nmisc_path /bin/check\n"
	for _, c := range []struct {
		globals, server  string
		hasUser, isNamed bool
	}{
		{"", check + "}", true, true},
		{"", "notify_down /bin/down", true, true},
		{"", check + "}\nnotify_down /bin/down", false, false},
		{"", check + "user nobody\n}\nnotify_down /bin/down root", true, false},
		{"script_user root", check + "}\nnotify_down /bin/down", true, false},
		{"smtp_server 10.9.0.9\nnotification_email {\na@example.org\n}", "TCP_CHECK {\n}", true, false},
	} {
		text := "global_defs {\n" + c.globals + "\n}\nvirtual_server 10.9.0.100 80 {\nlb_algo rr\nreal_server 10.9.0.21 80 {\n" + c.server + "\n}\n}\n"
		l := Loader{Files: fstest.MapFS{"f": {Data: []byte(text)}}, LookUpUser: func(name string) error {
			if !c.hasUser || name != "keepalived_script" {
				return errors.New("no such user")
			}
			return nil
		}}
		r, err := l.Load(t.Context(), "f")
		if err != nil {
			t.Fatal(err)
		}
		if strings.Contains(strings.Join(r.Remarks, "\n"), "keepalived_script") != c.isNamed {
			t.Errorf("%+v gives %q", c, r.Remarks)
		}
	}
}

// check_misc_script_security in keepalived's check_misc.c removes a check that is not safe.
func TestScriptsThatScriptSecurityMayHaveLeftOutAreNamed(t *testing.T) {
	const security, check = "enable_script_security", "MISC_CHECK {\nmisc_path /bin/check\n}"
	for _, c := range []struct {
		globals, server string
		loader          Loader
		isNamed         bool
	}{
		{security, check, Loader{}, true},
		{security, "notify_down /bin/down", Loader{}, true},
		{security, check, Loader{IsImporting: true}, true},
		{security + "\nscript_user root", check, Loader{}, true},
		{security + "\nscript_user nobody root", check, Loader{}, true},
		{security + "\nscript_user nobody", "notify_down /bin/down root", Loader{}, true},
		{security + "\nscript_user nobody", check + "\nnotify_down /bin/down", Loader{}, false},
		{security, "MISC_CHECK {\nmisc_path /bin/check\nuser nobody\n}\nnotify_down /bin/down nobody", Loader{}, false},
		{security, "TCP_CHECK {\n}", Loader{}, false},
		{"", check + "\nnotify_down /bin/down", Loader{}, false},
		{security, check, Loader{IsImporting: true, ReplacesVRRP: true}, false},
	} {
		text := "global_defs {\n" + c.globals + "\n}\nvirtual_server 10.9.0.100 80 {\nlb_algo rr\nreal_server 10.9.0.21 80 {\n" + c.server + "\n}\n}\n"
		c.loader.Files = fstest.MapFS{"f": {Data: []byte(text)}}
		r, err := c.loader.Load(t.Context(), "f")
		if err != nil {
			t.Fatal(err)
		}
		if strings.Contains(strings.Join(r.Remarks, "\n"), "made keepalived leave it out") != c.isNamed {
			t.Errorf("%+v gives %q", c, r.Remarks)
		}
	}
}
