package checker

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"

	"saru/health"
)

// A call follows doc/PROTOCOL-HTTP2.md of gRPC, and its messages grpc/health/v1/health.proto.
// Each message has one field: the service in the request, and the status in the response.
const (
	grpcContentType       = "application/grpc"
	grpcMessagePrefixSize = 5 // compressed (1) | length (4)
	grpcHealthFieldNumber = 1
	grpcStatusServing     = 1
)

var (
	grpcHealthStatusNames = strings.Fields("UNKNOWN SERVING NOT_SERVING SERVICE_UNKNOWN")
	grpcCodeNames         = strings.Fields(`OK CANCELLED UNKNOWN INVALID_ARGUMENT DEADLINE_EXCEEDED NOT_FOUND ALREADY_EXISTS
		PERMISSION_DENIED RESOURCE_EXHAUSTED FAILED_PRECONDITION ABORTED OUT_OF_RANGE UNIMPLEMENTED INTERNAL
		UNAVAILABLE DATA_LOSS UNAUTHENTICATED`)

	errNotGRPC = errors.New("the answer is not a response of gRPC's health service")
)

type grpcCheck struct {
	url     pageURL
	request *httpRequest
}

func newGRPCCheck(p *health.GRPC) *grpcCheck {
	var message []byte
	if p.Service != "" {
		message = protowire.AppendString(protowire.AppendTag(nil, grpcHealthFieldNumber, protowire.BytesType), p.Service)
	}
	body := append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(message))), message...)
	headers := parseHeaders(p.Headers)
	headers.Set("Content-Type", cmp.Or(headers.Get("Content-Type"), grpcContentType))
	headers.Set("Te", "trailers")
	c := &grpcCheck{pageURL{scheme: "http", host: p.Host, path: "/grpc.health.v1.Health/Check"}, newHTTPRequest(http.MethodPost, headers, string(body))}
	if p.TLS != nil {
		c.url.scheme = "https"
	}
	return c
}

func (s *session) checkGRPC(c *grpcCheck) error {
	at := s.urlAtTarget(c.url)
	conn, err := s.dialTCP(at.scheme == "https", at.hostname())
	if err != nil {
		return err
	}
	response, err := s.roundTripHTTP2(conn, c.request, at)
	s.currentStep = "gRPC"
	switch {
	case err != nil:
		return err
	case response.StatusCode != http.StatusOK:
		return badReplyError(response.Status)
	case !strings.HasPrefix(response.Header.Get("Content-Type"), grpcContentType):
		return errNotGRPC
	}
	body, err := s.readLimitedContent(response.Body)
	if err != nil {
		return err
	}
	// The body was cut off at the limit, so the trailers may still be arriving and must not be
	// read.
	if len(body) == maxContentBytes {
		return errAnswerTooLong
	}
	trailers := response.Trailer
	// An error without a message comes in the headers.
	if trailers.Get("Grpc-Status") == "" {
		trailers = response.Header
	}
	return cmp.Or(grpcCallError(trailers), grpcHealthError(body))
}

// grpcCallError returns nil if the call succeeded.
func grpcCallError(trailers http.Header) error {
	code, err := strconv.ParseUint(trailers.Get("Grpc-Status"), 10, 32)
	if err != nil {
		return errNotGRPC
	}
	if code == 0 {
		return nil
	}
	message := trailers.Get("Grpc-Message")
	if decoded, err := url.PathUnescape(message); err == nil {
		message = decoded
	}
	return badReplyError(strings.TrimSuffix(enumName(code, grpcCodeNames)+": "+message, ": "))
}

// grpcHealthError returns nil if the body is one message with the status SERVING.
func grpcHealthError(body []byte) error {
	if len(body) < grpcMessagePrefixSize || body[0] != 0 || binary.BigEndian.Uint32(body[1:]) != uint32(len(body)-grpcMessagePrefixSize) {
		return errNotGRPC
	}
	var status uint64
	for message := body[grpcMessagePrefixSize:]; len(message) > 0; {
		field, kind, size := protowire.ConsumeField(message)
		if size < 0 {
			return errNotGRPC
		}
		if field == grpcHealthFieldNumber && kind == protowire.VarintType {
			_, _, tagSize := protowire.ConsumeTag(message)
			status, _ = protowire.ConsumeVarint(message[tagSize:])
		}
		message = message[size:]
	}
	if status != grpcStatusServing {
		return badReplyError(enumName(status, grpcHealthStatusNames))
	}
	return nil
}

func enumName(number uint64, names []string) string {
	if number < uint64(len(names)) {
		return names[number]
	}
	return fmt.Sprint(number)
}
