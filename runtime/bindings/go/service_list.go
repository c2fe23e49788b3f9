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
