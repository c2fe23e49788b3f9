package mycorrizal

// decodeServices decodes the result of a lookup: a MessagePack array of maps, whose values are
// strings or arrays of strings.
func decodeServices(document []byte) ([]Service, error) {
	r := packReader{rest: document}
	list := make([]Service, r.length(packArray))
	for i := range list {
		s := &list[i]
		fields := map[string]*string{"name": &s.Name, "address": &s.Address, "version": &s.Version, "node": &s.Node}
		for range r.length(packMap) {
			if key := r.string(); key == "tags" {
				for range r.length(packArray) {
					s.Tags = append(s.Tags, r.string())
				}
			} else if value := r.string(); fields[key] != nil {
				*fields[key] = value
			}
		}
	}
	if r.failed {
		return nil, errorf(ErrProtocol, "cannot decode the list of services")
	}
	return list, nil
}

// A packType lists the first bytes with which a MessagePack type can start.
type packType struct {
	first, last byte         // In this range, the byte itself holds the length.
	widths      map[byte]int // These are followed by a length of this many bytes.
}

var (
	packMap    = packType{0x80, 0x8f, map[byte]int{0xde: 2, 0xdf: 4}}
	packArray  = packType{0x90, 0x9f, map[byte]int{0xdc: 2, 0xdd: 4}}
	packString = packType{0xa0, 0xbf, map[byte]int{0xd9: 1, 0xda: 2, 0xdb: 4}}
)

// A packReader returns zero values once it has failed.
type packReader struct {
	rest   []byte
	failed bool
}

func (r *packReader) take(size int) (taken []byte) {
	if r.failed = r.failed || size > len(r.rest); !r.failed {
		taken, r.rest = r.rest[:size], r.rest[size:]
	}
	return taken
}

func (r *packReader) number(width int) (n uint64) {
	for _, b := range r.take(width) {
		n = n<<8 | uint64(b)
	}
	return n
}

func (r *packReader) length(t packType) int {
	tag := byte(r.number(1))
	length := uint64(tag - t.first)
	if width, ok := t.widths[tag]; ok {
		length = r.number(width)
	} else if tag < t.first || tag > t.last {
		r.failed = true
	}
	if r.failed = r.failed || length > uint64(len(r.rest)); r.failed {
		return 0
	}
	return int(length)
}

func (r *packReader) string() string { return string(r.take(r.length(packString))) }
