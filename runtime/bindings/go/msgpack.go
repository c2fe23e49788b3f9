package mycorrizal

// A packType lists the first bytes with which a MessagePack type can start.
type packType struct {
	first, last byte         // In this range, the byte itself holds the length.
	widths      map[byte]int // These are followed by a length of this many bytes.
}

var (
	packInteger = packType{0x00, 0x7f, map[byte]int{0xcc: 1, 0xcd: 2, 0xce: 4, 0xcf: 8}}
	packBool    = packType{0xc2, 0xc3, nil}
	packMap     = packType{0x80, 0x8f, map[byte]int{0xde: 2, 0xdf: 4}}
	packArray   = packType{0x90, 0x9f, map[byte]int{0xdc: 2, 0xdd: 4}}
	packString  = packType{0xa0, 0xbf, map[byte]int{0xd9: 1, 0xda: 2, 0xdb: 4}}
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

// head reads the value of an integer, or the length of another type.
func (r *packReader) head(t packType) uint64 {
	r.failed = r.failed || !r.nextIs(t)
	tag := byte(r.number(1))
	if width, ok := t.widths[tag]; ok {
		return r.number(width)
	}
	return uint64(tag - t.first)
}

func (r *packReader) length(t packType) int {
	length := r.head(t)
	if r.failed = r.failed || length > uint64(len(r.rest)); r.failed {
		return 0
	}
	return int(length)
}

func (r *packReader) string() string { return string(r.take(r.length(packString))) }

func (r *packReader) nextIs(t packType) bool {
	return len(r.rest) > 0 && (t.first <= r.rest[0] && r.rest[0] <= t.last || t.widths[r.rest[0]] != 0)
}

// integerFields reads a map, and returns the fields that are unsigned integers.
func (r *packReader) integerFields() map[string]uint64 {
	fields := map[string]uint64{}
	for range r.length(packMap) {
		if key := r.string(); r.nextIs(packInteger) {
			fields[key] = r.head(packInteger)
		} else {
			r.skip()
		}
	}
	return fields
}

func (r *packReader) skip() {
	switch {
	case r.failed:
	case r.nextIs(packMap):
		r.integerFields()
	case r.nextIs(packArray):
		for range r.length(packArray) {
			r.skip()
		}
	case r.nextIs(packString):
		r.string()
	case r.nextIs(packBool):
		r.head(packBool)
	default:
		r.head(packInteger)
	}
}
