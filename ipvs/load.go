package ipvs

import (
	"errors"
	"fmt"
	"os/exec"
	"strings"

	"saru/internal/config"
)

// Load makes sure that the kernel has IPVS. It loads the module ip_vs if necessary.
func Load() error {
	client, err := dialOrExplain()
	if err != nil {
		return err
	}
	return client.Close()
}

// dialOrExplain is Dial with advice for the operator if the kernel has no IPVS.
func dialOrExplain() (*Client, error) {
	client, err := Dial()
	if errors.Is(err, ErrNotSupported) {
		return nil, fmt.Errorf("%w (%w)", config.NotReadyf("this kernel has no IPVS; load the module ip_vs, or use a kernel built with CONFIG_IP_VS"), err)
	}
	return client, err
}

// modprobe loads the module ip_vs. Its error is one line.
func modprobe() error {
	out, err := exec.Command("modprobe", "ip_vs").CombinedOutput()
	switch said := strings.Join(strings.Fields(string(out)), " "); {
	case err == nil:
		return nil
	case said != "":
		return errors.New(said)
	}
	// The cause is not wrapped: a missing program must not look like a missing file of IPVS.
	return errors.New("modprobe ip_vs: " + err.Error())
}
