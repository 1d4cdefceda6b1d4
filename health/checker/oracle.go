//go:build oracle

package checker

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"

	// Version 3.0.1 cannot connect to Oracle 11g or 12c: see TestOracleCheckNegotiatesWithOldAndNewServers.
	ora "github.com/sijms/go-ora/v2"

	"saru/health"
)

const hasOracleDriver = true

// checkOracle takes the database as a SID, as ldirectord does, and "/name" as a service name.
func (s *session) checkOracle(p *health.SQL) error {
	options := map[string]string{}
	service, isService := strings.CutPrefix(p.Database, "/")
	if !isService {
		service, options["SID"] = "", p.Database
	}
	if p.TLS != nil {
		options["SSL"] = "true"
	}
	config, err := s.tlsConfig("")
	if err != nil {
		return err
	}
	// The driver checks the certificate against the URL's host. The dialer ignores it.
	url := ora.BuildUrl(config.ServerName, int(s.Probe.Target.Port()), service, p.User, p.Password, options)
	// The driver's error is dropped, because it may quote the URL with the password.
	if _, err := ora.ParseConfig(url); err != nil {
		return localError{errors.New(`the Oracle driver refuses the parameters; set user, password and database = "SID" or "/service"`)}
	}
	connector := ora.NewConnector(url).(*ora.OracleConnector)
	transport := new(databaseConn)
	connector.Dialer(transport.wrapDialer(limitRedirects(s.newDriverDialer(s.deadline))))
	connector.WithTLSConfig(config)
	conn, err := s.loginSQL(connector)
	if err != nil {
		return err
	}
	defer conn.Close()
	if p.Query == "" {
		return nil
	}
	return s.runQuery(conn, transport, p.Query)
}

// maxOracleRedirects is enough for a listener that hands over to a dispatcher.
const maxOracleRedirects = 3

// limitRedirects ends a chain of redirects, which the driver would follow for ever. A check
// stays on its server, so the SCAN listener of a RAC, which names another host, is asked again.
func limitRedirects(dial dialFunc) dialFunc {
	dials := 0
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		dials++
		if dials > 1+maxOracleRedirects {
			return nil, fmt.Errorf("the listener keeps redirecting to %s; check the database's own listener", address)
		}
		return dial(ctx, network, address)
	}
}

// DialContext makes a dialFunc a dialer of the Oracle driver.
func (dial dialFunc) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	return dial(ctx, network, address)
}
