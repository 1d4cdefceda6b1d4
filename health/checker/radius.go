package checker

import (
	"crypto/hmac"
	"crypto/md5"
	"crypto/rand"
	"crypto/subtle"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"saru/health"
)

// A RADIUS packet (RFC 2865, section 3):
//
//	code (1) | identifier (1) | length (2) | authenticator (16) | attributes
//
// An attribute is its type (1), its whole length (1) and its value.
const (
	// These are offsets in a packet.
	radiusAuthenticatorOffset = 4
	radiusAttributesOffset    = 20

	// These are the codes of packets.
	radiusAccessRequest = 1
	radiusAccessAccept  = 2
	radiusAccessReject  = 3

	// These are the types of attributes.
	radiusAttrUserName             = 1
	radiusAttrUserPassword         = 2
	radiusAttrNASIdentifier        = 32
	radiusAttrMessageAuthenticator = 80 // RFC 3579, section 3.2
)

func (s *session) checkRADIUS(p *health.RADIUS) error {
	request := buildRADIUSRequest(p)
	conn, err := s.sendRequest("udp", request)
	if err != nil {
		return err
	}
	answer, err := readDatagram(conn)
	if err != nil {
		return err
	}
	return verifyRADIUSAnswer(request, answer, []byte(p.Secret))
}

// buildRADIUSRequest signs the request: servers that are hardened against CVE-2024-3596 drop
// requests without a Message-Authenticator.
func buildRADIUSRequest(p *health.RADIUS) []byte {
	packet := make([]byte, radiusAttributesOffset)
	rand.Read(packet)
	add := func(kind byte, value []byte) { packet = append(append(packet, kind, byte(2+len(value))), value...) }
	add(radiusAttrMessageAuthenticator, make([]byte, md5.Size))
	add(radiusAttrUserName, []byte(p.User))
	add(radiusAttrUserPassword, encryptRADIUSPassword(p, packet[radiusAuthenticatorOffset:radiusAttributesOffset]))
	add(radiusAttrNASIdentifier, []byte("checkd"))
	packet[0] = radiusAccessRequest
	binary.BigEndian.PutUint16(packet[2:], uint16(len(packet)))

	mac := hmac.New(md5.New, []byte(p.Secret))
	mac.Write(packet)
	copy(packet[radiusAttributesOffset+2:], mac.Sum(nil))
	return packet
}

// encryptRADIUSPassword returns the value of the attribute User-Password (RFC 2865, section
// 5.2).
func encryptRADIUSPassword(p *health.RADIUS, authenticator []byte) []byte {
	blocks := max((len(p.Password)+md5.Size-1)/md5.Size, 1)
	hidden := make([]byte, blocks*md5.Size)
	copy(hidden, p.Password)
	previous := authenticator
	for block := range slices.Chunk(hidden, md5.Size) {
		pad := md5.Sum(append([]byte(p.Secret), previous...))
		subtle.XORBytes(block, block, pad[:])
		previous = block
	}
	return hidden
}

func verifyRADIUSAnswer(request, answer, secret []byte) error {
	var length int
	if len(answer) >= radiusAttributesOffset {
		length = int(binary.BigEndian.Uint16(answer[2:]))
	}
	if length < radiusAttributesOffset || length > len(answer) || answer[1] != request[1] {
		return errors.New("the answer is not a RADIUS response to the request")
	}
	want := md5.Sum(slices.Concat(answer[:radiusAuthenticatorOffset], request[radiusAuthenticatorOffset:radiusAttributesOffset], answer[radiusAttributesOffset:length], secret))
	switch code := answer[0]; {
	case !hmac.Equal(want[:], answer[radiusAuthenticatorOffset:radiusAttributesOffset]):
		return errors.New("the answer is signed with another secret")
	case code == radiusAccessReject:
		return badReplyError("Access-Reject")
	case code != radiusAccessAccept:
		return fmt.Errorf("the answer has code %d, not Access-Accept", code)
	}
	return nil
}
