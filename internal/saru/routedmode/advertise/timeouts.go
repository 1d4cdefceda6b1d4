package advertise

import (
	"time"

	"saru/internal/saru/mode/drain"
)

const (
	// HandOverTimeout bounds one request to syncd to hand its connections over.
	HandOverTimeout = 5 * time.Second
	// MaxDrainTime bounds a drain with the longest share.route.linger.
	MaxDrainTime = drain.RouterPatience + time.Minute + 4*HandOverTimeout
)
