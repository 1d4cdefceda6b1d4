package main

import (
	"os"
	"path/filepath"
	"testing"
)

func TestCheckNamesUnfitServicesEvenWithoutIPVS(t *testing.T) {
	l := newRoutedLab(t, 1, "")
	l.editConfig(`target = "local"`, "")
	l.must(os.WriteFile(filepath.Join(l.dir, "checkd.toml"), []byte("[[service]]\nlisten = '192.0.2.10:21'\nservers = ['10.1.100.2']\n"), 0o600))
	l.nodes[0].checkOutput("check", 2, "in mode routed .*192.0.2.10:21")
}
