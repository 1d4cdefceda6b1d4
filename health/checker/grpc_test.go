package checker

import (
	"io"
	"net"
	"net/http"
	"testing"

	"saru/health"
	"saru/test/lib/need"
)

func TestGRPCWithEtcd(t *testing.T) {
	need.Packages(t, "etcd-server")
	newLargeSite(t)
	etcd := serve(t, newCheck("grpc", ":2379", &health.GRPC{}), `exec etcd --data-dir /run/etcd --cert-file good.pem --key-file good.pem \
		--listen-client-urls http://127.0.0.1:2379,https://127.0.0.1:2381 --advertise-client-urls http://127.0.0.1:2379 \
		--listen-peer-urls http://127.0.0.1:2380 --enable-grpc-gateway=false`)
	secure := newCheck("grpc", ":2381", &health.GRPC{Host: "good.test", TLS: &health.TLS{Verify: new(true), CA: verifyingTLS("good").CA}})
	expectPass(t, secure)
	expectPass(t, newCheck("grpc", ":2381", &health.GRPC{TLS: anyCertificate(), Headers: &[]string{"X-Test: a"}}))
	expectFailure(t, newCheck("grpc", ":2379", &health.GRPC{Service: "shop.Cart"}), `^gRPC.*"NOT_FOUND: unknown service"`)
	expectFailure(t, newCheck("grpc", ":2381", &health.GRPC{TLS: verifyingTLS("expired")}), "^TLS handshake")
	expectFailure(t, newCheck("grpc", ":2381", &health.GRPC{}), ".")
	etcd.testHangAndDeath(secure)
}

// etcd cannot be made to give these answers.
func TestGRPCPassesOnlyForServing(t *testing.T) {
	needNamespaces(t)
	const serving = "\x00\x00\x00\x00\x02\x08\x01"
	for _, c := range []struct{ body, status, cause string }{
		{serving, "0", ""},
		// This message has a field of a later version.
		{"\x00\x00\x00\x00\x05\x12\x01a\x08\x01", "0", ""},
		{"\x00\x00\x00\x00\x02\x08\x02", "0", `"NOT_SERVING"`},
		{"\x00\x00\x00\x00\x00", "0", `"UNKNOWN"`},
		{serving, "14", `"UNAVAILABLE"`},
		{serving, "", "not a response"},
		{serving[:6], "0", "not a response"},
	} {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		must(t, err)
		server := &http.Server{Protocols: new(http.Protocols), Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if body, _ := io.ReadAll(r.Body); string(body) != "\x00\x00\x00\x00\x06\x0a\x04shop" || r.Header.Get("Authorization") != "Bearer sesame" {
				t.Errorf("the request has %q and %v", body, r.Header)
			}
			w.Header().Set("Content-Type", "application/grpc+proto")
			w.Header().Set(http.TrailerPrefix+"Grpc-Status", c.status)
			io.WriteString(w, c.body)
		})}
		server.Protocols.SetUnencryptedHTTP2(true)
		go server.Serve(l)
		p := withSecret(newCheck("grpc", l.Addr().String(), &health.GRPC{Service: "shop", Headers: &[]string{"Authorization: Bearer ${it}"}}), secretFile(t, "sesame"))
		if c.cause == "" {
			expectPass(t, p)
		} else {
			expectFailure(t, p, c.cause)
		}
		server.Close()
	}
}
