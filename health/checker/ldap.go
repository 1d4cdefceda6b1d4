package checker

import (
	"fmt"

	"github.com/go-ldap/ldap/v3"

	"saru/health"
)

func (s *session) ldap(p *health.LDAP) error {
	conn, err := s.dialService()
	if err != nil {
		return err
	}
	client := ldap.NewConn(&boundedConn{conn, maxHeader}, false) // a handshake and three short messages at most
	client.Start()
	defer client.Close()

	if p.StartTLS { // RFC 4511, section 4.14; the client discards what it has read ahead
		s.step = "StartTLS"
		config, err := s.tlsConfig("")
		if err == nil {
			err = client.StartTLS(config)
		}
		if err != nil {
			return err
		}
	}

	s.step = "bind"
	bind := &ldap.SimpleBindRequest{AllowEmptyPassword: true}
	if p.Password != "" { // a name without a password is anonymous at best (RFC 4513, section 5.1.2)
		bind.Username, bind.Password = p.User, p.Password
	}
	if _, err := client.SimpleBind(bind); err != nil {
		return err
	}
	defer client.Unbind()

	s.step = "search"
	const noAttributes = "1.1" // RFC 4511, section 4.5.1.8
	found, err := client.Search(&ldap.SearchRequest{
		BaseDN: p.Base, Scope: ldap.ScopeBaseObject, Filter: "(objectClass=*)", Attributes: []string{noAttributes},
	})
	if err != nil {
		return err
	}
	if len(found.Entries) != 1 {
		return fmt.Errorf("found %d entries, not one", len(found.Entries))
	}
	return s.expected([]byte(found.Entries[0].DN))
}
