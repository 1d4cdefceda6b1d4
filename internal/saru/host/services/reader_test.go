package services

import (
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"saru/internal/saru/settings"
)

// Many shares cause no more readings of IPVS than one share does, and no share gets outdated
// services.
func TestAllSharesUseOneReadOfIPVSServices(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const seconds = 20
		var mu sync.Mutex
		var reads []time.Time
		r := &Reader{readServices: func() ([]VirtualService, error) {
			mu.Lock()
			defer mu.Unlock()
			reads = append(reads, time.Now())
			return make([]VirtualService, len(reads)), nil
		}}
		for range settings.MaxShares {
			go func() {
				time.Sleep(rand.N(ReadInterval))
				for range seconds {
					all, err := r.Services()
					mu.Lock()
					if err != nil || time.Since(reads[len(all)-1]) >= ReadInterval {
						t.Errorf("a share got the services of %v ago, %v", time.Since(reads[len(all)-1]), err)
					}
					mu.Unlock()
					time.Sleep(ReadInterval)
				}
			}()
		}
		time.Sleep((seconds + 1) * time.Second)
		synctest.Wait()
		if len(reads) < seconds || len(reads) > 2*seconds+1 {
			t.Errorf("for %d shares the services were read %d times in %d s", settings.MaxShares, len(reads), seconds)
		}
	})
}

// A share that waited, or restarts, may come with LVS-NAT that it did not have at first.
func TestShareThatGainsNATGetsRealServerPorts(t *testing.T) {
	r, e := NewReader(), &editedIPVS{port: 8080}
	r.readServices = func() ([]VirtualService, error) { return (&Lister{ipvs: e}).listVirtualServices(r.hasNATShare()) }
	for _, inside := range []*settings.RealServerSide{nil, {}, {}} {
		r.AddShare(&settings.Share{RealServerSide: inside})
		if all, err := r.Services(); err != nil || (len(all[0].RealServerPorts) == 1) != (inside != nil) {
			t.Errorf("inside %v: %+v, %v", inside, all, err)
		}
	}
}
