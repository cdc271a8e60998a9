package batch

import "google.golang.org/protobuf/encoding/protowire"

// Parts is an encoded Protobuf message in pieces, which need not be joined to be sent.
type Parts [][]byte

// Len is the number of bytes in all pieces.
func (p Parts) Len() (n int) {
	for _, part := range p {
		n += len(part)
	}
	return n
}

// Field appends a length-delimited field, unless its content is empty.
func (p Parts) Field(number protowire.Number, content ...[]byte) Parts {
	n := Parts(content).Len()
	if n == 0 {
		return p
	}
	prefix := protowire.AppendVarint(protowire.AppendTag(nil, number, protowire.BytesType), uint64(n))
	return append(append(p, prefix), content...)
}

// Extract returns the values of a length-delimited field without copying them, and a message of
// all other fields.
func Extract(message []byte, wanted protowire.Number) (values [][]byte, rest []byte, err error) {
	for len(message) > 0 {
		number, value, n := nextField(message)
		if n < 0 {
			return nil, nil, protowire.ParseError(n)
		}
		if number == wanted && value != nil {
			values = append(values, value)
		} else {
			rest = append(rest, message[:n]...)
		}
		message = message[n:]
	}
	return values, rest, nil
}

// readFields points the targets at the fields 1, 2, … of a message, and reports whether it is
// well-formed. Further fields come from later versions and are left out.
func readFields(message []byte, targets ...*[]byte) bool {
	for len(message) > 0 {
		number, value, n := nextField(message)
		if n < 0 {
			return false
		}
		if int(number) <= len(targets) {
			if value == nil {
				return false
			}
			*targets[number-1] = value
		}
		message = message[n:]
	}
	return true
}

// nextField returns a nil value unless the field is length-delimited, and a negative size if it
// is malformed.
func nextField(message []byte) (number protowire.Number, value []byte, size int) {
	number, kind, size := protowire.ConsumeField(message)
	if size >= 0 && kind == protowire.BytesType {
		_, _, tagSize := protowire.ConsumeTag(message)
		value, _ = protowire.ConsumeBytes(message[tagSize:])
	}
	return number, value, size
}
