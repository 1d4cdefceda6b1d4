package conntable

// An internTable gives each distinct value a small id, and counts references to it. It stores
// the values that many connections share: services, real servers and states. It is a hash
// table chained through internSlot.next, with at least as many heads as values.
//
// An id cannot wrap. There are never more ids than entries, and the table's limit
// keeps these below 1<<30.
type internTable[T internable] struct {
	// values is indexed by id. The id 0 means none.
	values []internSlot[T]
	// heads has the first id of each chain. Its length is a power of two.
	heads []uint32
	// seed is random, so that an attacker cannot choose colliding values.
	seed uint64
	// freeHead is the first free id. The free ids are linked by internSlot.next.
	freeHead uint32
	// generation changes whenever a value is added or removed.
	generation uint32
}

type internable interface {
	comparable
	hash(seed uint64) uint64
}

type internSlot[T internable] struct {
	value T
	refs  uint32
	next  uint32
}

func (in *internTable[T]) init(seed uint64) {
	in.seed = seed
	in.values = make([]internSlot[T], 1)
	in.heads = make([]uint32, 8)
}

func (in *internTable[T]) at(id uint32) *T { return &in.values[id].value }

func (in *internTable[T]) head(v *T) *uint32 {
	return &in.heads[(*v).hash(in.seed)&uint64(len(in.heads)-1)]
}

// find returns the id of v, or 0.
func (in *internTable[T]) find(v *T) uint32 {
	id := *in.head(v)
	for id != 0 && in.values[id].value != *v {
		id = in.values[id].next
	}
	return id
}

// acquire adds a reference to v, and returns its id.
func (in *internTable[T]) acquire(v *T) uint32 {
	id := in.find(v)
	if id == 0 {
		id = in.add(v)
	}
	in.values[id].refs++
	return id
}

func (in *internTable[T]) add(v *T) uint32 {
	in.generation++
	id := in.freeHead
	if id == 0 {
		id = uint32(len(in.values))
		in.values = append(in.values, internSlot[T]{})
		in.grow()
	} else {
		in.freeHead = in.values[id].next
	}
	head := in.head(v)
	in.values[id] = internSlot[T]{value: *v, next: *head}
	*head = id
	return id
}

// grow doubles the heads when the values outnumber them. The newest id has no value
// yet.
func (in *internTable[T]) grow() {
	if len(in.values) <= len(in.heads) {
		return
	}
	in.heads = make([]uint32, 2*len(in.heads))
	for id := range uint32(len(in.values) - 1) {
		if h := &in.values[id]; h.refs > 0 {
			head := in.head(&h.value)
			h.next, *head = *head, id
		}
	}
}

// release drops a reference to id, and frees the value with the last one.
func (in *internTable[T]) release(id uint32) {
	h := &in.values[id]
	h.refs--
	if h.refs > 0 {
		return
	}
	in.generation++
	link := in.head(&h.value)
	for *link != id {
		link = &in.values[*link].next
	}
	*link = h.next
	*h = internSlot[T]{next: in.freeHead}
	in.freeHead = id
}

// replace moves the caller's reference *id to the value v.
func (in *internTable[T]) replace(id *uint32, v *T) {
	if in.values[*id].value == *v {
		return
	}
	old := *id
	*id = in.acquire(v)
	in.release(old)
}
