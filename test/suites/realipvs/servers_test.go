package realipvs

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"saru/test/lib/lab"
	"saru/test/lib/labtest"
	"saru/test/lib/testnet"
)

// serveConns calls serve in a goroutine for each connection of ln, until the test ends.
func (s *ipvsCluster) serveConns(ln net.Listener, serve func(net.Conn)) {
	var wg sync.WaitGroup
	testnet.GoUntilCleanup(s.t, func() { ln.Close() }, func() {
		defer wg.Wait()
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			wg.Go(func() {
				defer c.Close()
				stop := s.closeAtEnd(c)
				defer stop()
				serve(c)
			})
		}
	})
}

// requestUDP sends a datagram once a second until isAnswer accepts a reply.
func requestUDP(c *net.UDPConn, datagram func(try int) []byte, isAnswer func(answer []byte) bool) error {
	buf := make([]byte, 2048)
	for try := range 90 {
		if _, err := c.Write(datagram(try)); err != nil {
			return err
		}
		if err := c.SetReadDeadline(time.Now().Add(time.Second)); err != nil {
			return err
		}
		for {
			n, err := c.Read(buf)
			if errors.Is(err, os.ErrDeadlineExceeded) {
				break
			}
			if err != nil {
				return err
			}
			if isAnswer(buf[:n]) {
				return nil
			}
		}
	}
	return errors.New("nobody answers")
}

// A download is a running curl that prints the checksum of what it fetches.
type download struct {
	*lab.Process
	description string
}

// startDownload starts curl on a client with the given arguments.
func (s *ipvsCluster) startDownload(client *lab.Node, what, curl string) download {
	s.t.Helper()
	script := fmt.Sprintf("curl -sS -m 400 %s | sha256sum; exit ${PIPESTATUS[0]}", curl)
	p, err := client.Start(s.t.Context(), "download-"+strings.ReplaceAll(what, " ", "-"), []string{"bash", "-c", script}, lab.Options{})
	if err != nil {
		s.t.Fatal(err)
	}
	return download{p, what}
}

// countRunning counts the downloads that have not ended.
func countRunning(all []download) (n int) {
	for _, d := range all {
		select {
		case <-d.Done():
		default:
			n++
		}
	}
	return n
}

// awaitDownloads waits until all downloads have ended, and asserts that each received the
// file.
func (s *ipvsCluster) awaitDownloads(all []download, file []byte) {
	s.t.Helper()
	want := fmt.Sprintf("%x", sha256.Sum256(file))
	for _, d := range all {
		err := d.Wait()
		out, rerr := os.ReadFile(d.Log)
		if err != nil || rerr != nil || !strings.HasPrefix(string(out), want) {
			s.t.Errorf("%s: %v: %s", d.description, errors.Join(err, rerr), out)
		}
	}
}

// slowRate is the speed of /file in bytes per second. The server enforces it, because curl
// only pauses between reads, and a small file would arrive before the first pause.
const slowRate = 12 << 10

// serveFiles makes each real server serve its own folder by HTTP at the given ports. fill
// creates the files. The path /file is served at slowRate.
func (s *ipvsCluster) serveFiles(fill func(server, folder string) error, ports ...uint16) {
	s.t.Helper()
	for _, r := range s.lab.RealServers {
		www, run := filepath.Join(s.dir, "www-"+r.Name), filepath.Join(s.dir, "nginx-"+r.Name)
		s.must(errors.Join(os.Mkdir(www, 0o755), os.Mkdir(run, 0o755), fill(r.Name, www)))
		var listen strings.Builder
		for _, port := range ports {
			fmt.Fprintf(&listen, "listen %d; ", port)
		}
		conf := filepath.Join(run, "nginx.conf")
		if err := os.WriteFile(conf, []byte(strings.NewReplacer(
			"RUN", run, "WWW", www, "LISTEN", listen.String(), "RATE", fmt.Sprint(slowRate),
		).Replace(`
daemon off;
worker_processes 1;
user root;
pid RUN/pid;
error_log RUN/error.log;
events { }
http {
	access_log off;
	client_body_temp_path RUN/tmp; proxy_temp_path RUN/tmp; fastcgi_temp_path RUN/tmp;
	uwsgi_temp_path RUN/tmp; scgi_temp_path RUN/tmp;
	send_timeout 600s;
	server {
		LISTEN
		root WWW;
		location = /file { limit_rate RATE; sendfile_max_chunk 6k; }
	}
}
`)), 0o644); err != nil {
			s.t.Fatal(err)
		}
		if _, err := r.Start(s.t.Context(), "nginx", []string{"/usr/sbin/nginx", "-c", conf}, lab.Options{}); err != nil {
			s.t.Fatal(err)
		}
	}
}

// serveUDP makes each real server answer datagrams at a port. It listens at the virtual
// addresses, or under LVS-NAT at its own address.
func (s *ipvsCluster) serveUDP(port uint16, answer func(server string, datagram []byte) []byte) {
	s.t.Helper()
	vips := []netip.Addr{s.lab.Topology.VIP}
	if s.lab.Topology.IPv6 {
		vips = append(vips, lab.VIP6)
	}
	for _, r := range s.lab.RealServers {
		if slices.ContainsFunc(s.lab.Topology.Services, func(v lab.Service) bool { return v.Port == port && v.Forward == lab.Masq }) {
			vips = []netip.Addr{r.Addr}
		}
		for _, vip := range vips {
			var pc *net.UDPConn
			if err := r.Do(func() (err error) {
				pc, err = net.ListenUDP("udp", net.UDPAddrFromAddrPort(netip.AddrPortFrom(vip, port)))
				return err
			}); err != nil {
				s.t.Fatal(err)
			}
			testnet.GoUntilCleanup(s.t, func() { pc.Close() }, func() {
				buf := make([]byte, 1<<16)
				for {
					n, from, err := pc.ReadFromUDPAddrPort(buf)
					if err != nil {
						return
					}
					// The client repeats a request whose answer is lost.
					_, _ = pc.WriteToUDPAddrPort(answer(r.Name, buf[:n]), from)
				}
			})
		}
	}
}

// serveEcho makes each real server echo what it receives at a port.
func (s *ipvsCluster) serveEcho(port uint16) {
	s.t.Helper()
	for _, r := range s.lab.RealServers {
		s.serveEchoOn(r, port)
	}
}

func (s *ipvsCluster) serveEchoOn(n *lab.Node, port uint16) {
	s.t.Helper()
	s.serveConns(labtest.Listen(s.t, n, "tcp4", fmt.Sprint(":", port)), func(c net.Conn) {
		// It does not matter how the client ends the connection.
		_, _ = io.Copy(c, c)
	})
}
