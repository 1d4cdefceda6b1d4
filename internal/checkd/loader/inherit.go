package loader

import (
	"saru/internal/config"
	"saru/internal/daemon/metrics"
	"saru/internal/interdaemon/inherit"
)

// Inherit fills in the keys of [cluster] that the file leaves open, if saru.toml expects checkd.
// "peers = []" is not open: it keeps checkd alone. A file in another program's format has no
// such keys, and so inherits all.
func (c *LoadedConfig) Inherit(saru *inherit.File) (err error) {
	own, path := c.File.Cluster, c.File.Start.File
	var v *inherit.Values
	if saru.Expects("checkd", own.Peers != nil) {
		if v, err = saru.Values("checkd"); err != nil {
			return err
		}
	}
	directors := inherit.At(inherit.Join(own.Peers), "cluster.peers", path)
	if own.Peers != nil && len(own.Peers) == 0 {
		directors.Value = aloneText
	}
	key := inherit.Choose("key", inherit.At(own.KeyFile, "cluster.key_file", path), v.KeyFileOrigin(), c.Cluster.KeyFile)
	node := inherit.Choose("name", inherit.At(own.Node, "cluster.node", path), v.NodeOrigin(), "")
	c.Cluster.KeyFile = key.Value
	c.Cluster.Node = node.Value
	c.Cluster.GuardsKeys = v != nil
	if own.Peers == nil && v != nil && !v.IsAlone {
		c.Cluster.InheritedDirectors = v
	}
	if len(own.Peers) == 0 && own.Listen == "" && c.Cluster.InheritedDirectors == nil {
		if c.MetricsAddr == metrics.Auto {
			return config.Invalidf("%s: control.metrics = %q: a checkd without peers has no address of its own; write an address and a port", path, metrics.Auto)
		}
		// A checkd that is alone reads no key.
		key.Value = ""
		if own.Peers == nil && saru.LeavesOut("checkd") {
			c.Remarks = append(c.Remarks, "checkd works alone, because control.expect in "+saru.Path()+` does not name it; add it there, or write "peers = []" in [cluster] of checkd.toml`)
		}
	}
	c.Origins = []inherit.Origin{inherit.Choose("directors", directors, v.DirectorsOrigin(), aloneText), key, node}
	return nil
}

const aloneText = "this one alone"
