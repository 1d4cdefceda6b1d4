package checker

import (
	"errors"
	"fmt"
	"io"
	"net"

	ber "github.com/go-asn1-ber/asn1-ber"
	"github.com/go-ldap/ldap/v3"

	"saru/health"
)

func (s *session) checkLDAP(p *health.LDAP) error {
	conn, err := s.dialWithImplicitTLS()
	if err == nil && p.StartTLS {
		conn, err = s.ldapStartTLS(conn)
	}
	if err != nil {
		return err
	}
	// The limit is low, because the answers are two short messages.
	client := ldap.NewConn(&readLimitedConn{conn, maxHeaderBytes}, false)
	client.Start()
	defer client.Close()

	s.currentStep = "bind"
	bind := &ldap.SimpleBindRequest{AllowEmptyPassword: true}
	// A name without a password is anonymous at best (RFC 4513, section 5.1.2).
	if p.Password != "" {
		bind.Username, bind.Password = p.User, p.Password
	}
	if _, err := client.SimpleBind(bind); err != nil {
		return err
	}
	defer client.Unbind()

	s.currentStep = "search"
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
	return s.matchExpected([]byte(found.Entries[0].DN))
}

// ldapStartTLSRequest is message 1 with the extended operation of RFC 4511, section 4.14.1.
const ldapStartTLSRequest = "\x30\x1d\x02\x01\x01\x77\x18\x80\x16" + "1.3.6.1.4.1.1466.20037"

// ldapStartTLS does not use the client's StartTLS, which waits for ever if another message
// comes first, such as a notice of disconnection. It reads nothing behind the response, so
// data that the server sends too early fails the handshake.
func (s *session) ldapStartTLS(conn net.Conn) (net.Conn, error) {
	s.currentStep = "StartTLS"
	if _, err := io.WriteString(conn, ldapStartTLSRequest); err != nil {
		return nil, err
	}
	message, err := ber.ReadPacket(&readLimitedConn{conn, maxHeaderBytes})
	if err != nil {
		return nil, err
	}
	if len(message.Children) < 2 || message.Children[1].Tag != ldap.ApplicationExtendedResponse {
		return nil, errors.New("the answer is not a response to the request")
	}
	if err := ldap.GetLDAPError(message); err != nil {
		return nil, err
	}
	return s.handshakeTLS(conn, "")
}
