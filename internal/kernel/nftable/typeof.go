package nftable

import (
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/userdata"
)

// A Field is the type of a set's keys or values, or of one part of them, as the keyword typeof of
// nft(8) declares it. The kernel ignores types, but nft refuses a rule whose key has another type
// than its set. Hashes and raw bytes have no type with a name, so only typeof can declare them.
type Field struct {
	datatype nftables.SetDatatype
	// expression is what nft stores in the set's user data. 'nft --debug=mnl' shows it.
	expression []byte
}

// These are nft's numbers for the kinds of expressions, and for the headers that a payload
// expression can name.
const (
	kindVerdict, kindPayload, kindMeta, kindConcat, kindNumgen = 1, 7, 9, 13, 23
	headerRaw, headerTransport, headerIPv4, headerIPv6         = 0, 11, 12, 13
)

var (
	// Number is 32 bits in host byte order, such as a hash: "numgen inc mod 2".
	Number = newField(nftables.TypeInteger, kindNumgen, 0, 2, 0)
	// Mark is "meta mark".
	Mark = newField(nftables.TypeMark, kindMeta, uint32(expr.MetaKeyMARK))
	// InterfaceName is "oifname".
	InterfaceName = newField(nftables.TypeIFName, kindMeta, uint32(expr.MetaKeyOIFNAME))
	// Port is "th sport".
	Port = newField(nftables.TypeInetService, kindPayload, headerTransport, 1)
	// Verdict is the value of a verdict map.
	Verdict = newField(nftables.TypeVerdict, kindVerdict)
)

// Addr is "ip saddr" or "ip6 saddr". It fits only a rule that has tested the packet's family.
func Addr(is4 bool) Field {
	const ipv4Source, ipv6Source = 11, 8
	if is4 {
		return newField(nftables.TypeIPAddr, kindPayload, headerIPv4, ipv4Source)
	}
	return newField(nftables.TypeIP6Addr, kindPayload, headerIPv6, ipv6Source)
}

// Raw is some bytes of the packet, as in "@nh,96,32".
func Raw(base expr.PayloadBase, offset, length uint32) Field {
	datatype := nftables.TypeInteger
	datatype.Bytes = length
	return newField(datatype, kindPayload, headerRaw, 0, uint32(base)+1, 8*offset, 8*length)
}

// FieldsOf returns the types of a key in a rule that has tested neither family nor protocol. The
// key consists of loads from the packet, and of "meta l4proto".
func FieldsOf(key Rule) (fields []Field) {
	for _, e := range key {
		switch p, isPayload := e.(*expr.Payload); {
		case !isPayload:
			fields = append(fields, newField(nftables.TypeInetProto, kindMeta, uint32(expr.MetaKeyL4PROTO)))
		case p.Base == expr.PayloadBaseTransportHeader && p.Offset <= 2 && p.Len == 2:
			fields = append(fields, Port)
		default:
			fields = append(fields, Raw(p.Base, p.Offset, p.Len))
		}
	}
	return fields
}

func newField(datatype nftables.SetDatatype, kind uint32, parameters ...uint32) Field {
	var body []byte
	for i, p := range parameters {
		body = userdata.AppendUint32(body, userdata.Type(i), p)
	}
	return Field{datatype, encodeExpression(kind, body)}
}

func encodeExpression(kind uint32, body []byte) []byte {
	const attrKind, attrBody = 0, 1
	return userdata.Append(userdata.AppendUint32(nil, attrKind, kind), attrBody, body)
}

// Concat joins fields. nft 1.0.6 reads at most four.
func Concat(fields ...Field) Field {
	var datatypes []nftables.SetDatatype
	var body []byte
	for i, f := range fields {
		datatypes = append(datatypes, f.datatype)
		body = userdata.Append(body, userdata.Type(i), f.expression)
	}
	return Field{nftables.MustConcatSetType(datatypes...), encodeExpression(kindConcat, body)}
}

// NewSet returns a set with such keys. Only AddSet can create it, because its Comment holds the
// declaration.
func NewSet(t *nftables.Table, name string, key Field) *nftables.Set {
	declaration := userdata.Append(nil, userdata.NFTNL_UDATA_SET_KEY_TYPEOF, key.expression)
	return &nftables.Set{Table: t, Name: name, KeyType: key.datatype, Comment: string(declaration)}
}

// NewMap is NewSet for a map.
func NewMap(t *nftables.Table, name string, key, value Field) *nftables.Set {
	s := NewSet(t, name, key)
	s.IsMap = true
	s.DataType = value.datatype
	s.Comment += string(userdata.Append(nil, userdata.NFTNL_UDATA_SET_DATA_TYPEOF, value.expression))
	return s
}

// AddSet queues the creation of a set, with the declaration of NewSet or NewMap if it has one.
func AddSet(c *nftables.Conn, s *nftables.Set, elements []nftables.SetElement) error {
	if s.Comment == "" {
		return c.AddSet(s, elements)
	}
	// A comment reserves the room. It takes three more bytes: its type, its length and a NUL.
	reserving := *s
	reserving.Comment = string(slices.Repeat([]byte{'?'}, len(s.Comment)-3))
	if err := c.AddSet(&reserving, nil); err != nil {
		return err
	}
	if err := editLastMessage(c, userdata.AppendString(nil, userdata.NFTNL_UDATA_SET_COMMENT, reserving.Comment), []byte(s.Comment)); err != nil {
		return err
	}
	return c.SetAddElements(&reserving, elements)
}
