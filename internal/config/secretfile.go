package config

import (
	"fmt"
	"io"
	"os"
	"strings"
	"syscall"
	"unicode"
)

const maxSecretFile = 64 << 10 // bytes

// ReadSecret returns the one line of a file, without the blanks around it. An empty file
// is an error, because editors and scripts empty a file before they write it.
func ReadSecret(path string) (string, error) {
	file, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0) // a pipe must not block the open
	if err != nil {
		return "", err
	}
	defer file.Close()
	if info, err := file.Stat(); err != nil || !info.Mode().IsRegular() || info.Size() > maxSecretFile {
		return "", fmt.Errorf("%s is not a regular file of at most %d KiB", path, maxSecretFile>>10)
	}
	text, err := io.ReadAll(io.LimitReader(file, maxSecretFile))
	if err != nil {
		return "", err
	}
	secret := strings.TrimSpace(string(NormalizeText(text)))
	switch {
	case secret == "":
		return "", fmt.Errorf("%s is empty; write the secret into it", path)
	case strings.ContainsFunc(secret, unicode.IsControl):
		return "", fmt.Errorf("%s has several lines or a control character; leave only the secret in it", path)
	}
	return secret, nil
}
