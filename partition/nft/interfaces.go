package nft

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"slices"
)

// This file extends a filter to Config.FurtherInterfaces.

// interfaces returns each interface whose packets the filter decides, once.
func (c *Config) interfaces() []string {
	all := []string{c.Interface}
	if c.Inside != nil && c.Inside.Interface != c.Interface {
		all = append(all, c.Inside.Interface)
	}
	return append(all, c.FurtherInterfaces...)
}

// copyToFurtherInterfaces returns a copy of an ingress chain for each further interface. A chain
// of the inet family can have only one device.
func (c *Config) copyToFurtherInterfaces(original chain) (copies []chain) {
	for i, device := range c.FurtherInterfaces {
		dup := original
		dup.name = fmt.Sprintf("%s_%d", original.name, i+2)
		dup.device = device
		dup.rules = slices.Clone(original.rules)
		copies = append(copies, dup)
	}
	return copies
}

func (c *Config) checkFurtherInterfaces() error {
	if len(c.FurtherInterfaces) > 0 && !c.Relabeled {
		return errors.New("nft: further interfaces need Relabeled")
	}
	if all := c.interfaces(); len(slices.Compact(slices.Sorted(slices.Values(all)))) != len(all) {
		return fmt.Errorf("nft: interfaces %q: name each once", all)
	}
	for _, name := range c.FurtherInterfaces {
		ifi, err := net.InterfaceByName(name)
		if err != nil {
			return fmt.Errorf("nft: interface %q: %w", name, err)
		}
		if bytes.Equal(ifi.HardwareAddr, c.MAC) {
			return fmt.Errorf("nft: shared MAC %v is the own one of %s: it must belong to no interface", c.MAC, name)
		}
	}
	return nil
}
