// Package admission limits the timer handlers of one process, so that they cannot take all its database connections.
package admission

import (
	"slices"
	"sync"
	"time"
)

// A short wait keeps the slots in use between a response and xcron's next request.
const waitMax = 100 * time.Millisecond

type callback struct {
	handler  string
	limit    int
	admitted chan struct{}
}

// Slots has the running and waiting callbacks, oldest first. Its zero value is ready for use.
type Slots struct {
	mu      sync.Mutex
	running []*callback
	waiting []*callback
}

// Take returns the function that frees the slot, or false if no slot becomes free soon.
func (s *Slots) Take(handler string, limit int) (release func(), ok bool) {
	own := &callback{handler: handler, limit: limit, admitted: make(chan struct{})}
	if !s.enqueue(own) {
		return nil, false
	}

	select {
	case <-own.admitted:
		return func() { s.leave(own) }, true
	case <-time.After(waitMax):
		s.leave(own)
		return nil, false
	}
}

func (s *Slots) enqueue(own *callback) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	if count(s.waiting, own.handler) >= own.limit {
		return false
	}
	s.waiting = append(s.waiting, own)
	s.admitWaiting()
	return true
}

func (s *Slots) leave(own *callback) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.running = without(s.running, own)
	s.waiting = without(s.waiting, own)
	s.admitWaiting()
}

// admitWaiting gives each free slot to the oldest callback of the handler with the fewest running calls.
func (s *Slots) admitWaiting() {
	for len(s.waiting) > 0 {
		next := slices.MinFunc(s.waiting, func(a, b *callback) int {
			if a.handler == b.handler {
				return 0
			}
			return count(s.running, a.handler) - count(s.running, b.handler)
		})

		// One more slot is reserved for an idle handler, so that another handler's hung calls cannot delay it.
		limit := next.limit
		if count(s.running, next.handler) == 0 {
			limit++
		}
		if len(s.running) >= limit {
			return
		}

		s.waiting = without(s.waiting, next)
		s.running = append(s.running, next)
		close(next.admitted)
	}
}

func count(callbacks []*callback, handler string) int {
	total := 0
	for _, callback := range callbacks {
		if callback.handler == handler {
			total++
		}
	}
	return total
}

func without(callbacks []*callback, removed *callback) []*callback {
	return slices.DeleteFunc(callbacks, func(other *callback) bool { return other == removed })
}
