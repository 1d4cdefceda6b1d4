package conntable

// An internTable gives each distinct value a small id, and counts references to it. It stores
// the values that many connections share: services, real servers and states. It is a hash
// table chained through internSlot.nextID, with at least as many heads as values.
//
// An id cannot wrap. There are never more ids than entries, and the table's limit
// keeps these below 1<<30.
type internTable[T internable] struct {
	// values is indexed by id. The id 0 means none.
	values []internSlot[T]
	// chainHeads has the first id of each hash bucket. Its length is a power of two.
	chainHeads []uint32
	// hashSeed is random, so that an attacker cannot choose colliding values.
	hashSeed uint64
	// firstFreeID is the first free id. The free ids are linked by internSlot.nextID.
	firstFreeID uint32
	// generation changes whenever a value is added or removed.
	generation uint32
	// lastFoundID is the last result of find, or 0 if that value is gone. Records that follow
	// each other mostly share their values, and comparing is cheaper than hashing.
	lastFoundID uint32
}

type internable interface {
	comparable
	hash(seed uint64) uint64
}

type internSlot[T internable] struct {
	value    T
	refCount uint32
	nextID   uint32
}

func (in *internTable[T]) init(seed uint64) {
	in.hashSeed = seed
	in.values = make([]internSlot[T], 1)
	in.chainHeads = make([]uint32, 8)
}

func (in *internTable[T]) at(id uint32) *T { return &in.values[id].value }

func (in *internTable[T]) chainHeadOf(v *T) *uint32 {
	return &in.chainHeads[(*v).hash(in.hashSeed)&uint64(len(in.chainHeads)-1)]
}

// find returns the id of v, or 0.
func (in *internTable[T]) find(v *T) uint32 {
	id := in.lastFoundID
	if id != 0 && in.values[id].value == *v {
		return id
	}
	id = *in.chainHeadOf(v)
	for id != 0 && in.values[id].value != *v {
		id = in.values[id].nextID
	}
	in.lastFoundID = id
	return id
}

// acquire adds a reference to v, and returns its id.
func (in *internTable[T]) acquire(v *T) uint32 {
	id := in.find(v)
	if id == 0 {
		id = in.add(v)
	}
	in.values[id].refCount++
	return id
}

func (in *internTable[T]) add(v *T) uint32 {
	in.generation++
	id := in.firstFreeID
	if id == 0 {
		id = uint32(len(in.values))
		in.values = append(in.values, internSlot[T]{})
		in.growBuckets()
	} else {
		in.firstFreeID = in.values[id].nextID
	}
	head := in.chainHeadOf(v)
	in.values[id] = internSlot[T]{value: *v, nextID: *head}
	*head = id
	return id
}

// growBuckets doubles the number of hash buckets when the values outnumber them. It skips the
// newest id, which has no value yet.
func (in *internTable[T]) growBuckets() {
	if len(in.values) <= len(in.chainHeads) {
		return
	}
	in.chainHeads = make([]uint32, 2*len(in.chainHeads))
	for id := range uint32(len(in.values) - 1) {
		if h := &in.values[id]; h.refCount > 0 {
			head := in.chainHeadOf(&h.value)
			h.nextID, *head = *head, id
		}
	}
}

// release drops a reference to id, and frees the value with the last one.
func (in *internTable[T]) release(id uint32) {
	h := &in.values[id]
	h.refCount--
	if h.refCount > 0 {
		return
	}
	in.generation++
	in.lastFoundID = 0
	link := in.chainHeadOf(&h.value)
	for *link != id {
		link = &in.values[*link].nextID
	}
	*link = h.nextID
	*h = internSlot[T]{nextID: in.firstFreeID}
	in.firstFreeID = id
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
