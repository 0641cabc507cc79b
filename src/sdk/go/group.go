package xcron

import (
	"context"
	"sync"
)

// group tracks work that a shutdown can refuse, wait for and cancel.
type group struct {
	ctx    context.Context
	cancel context.CancelFunc

	mu       sync.Mutex
	isClosed bool
	running  sync.WaitGroup
}

func newGroup() *group {
	ctx, cancel := context.WithCancel(context.Background())
	return &group{ctx: ctx, cancel: cancel}
}

// enter returns false if the group is closed. Otherwise the caller must call leave.
func (g *group) enter() bool {
	g.mu.Lock()
	defer g.mu.Unlock()

	if !g.isClosed {
		g.running.Add(1)
	}
	return !g.isClosed
}

func (g *group) leave() {
	g.running.Done()
}

// spawn runs work in a goroutine, and returns false if the group is closed.
func (g *group) spawn(work func(context.Context)) bool {
	if !g.enter() {
		return false
	}

	go func() {
		defer g.leave()
		work(g.ctx)
	}()
	return true
}

// detach returns a context that has the values of a request, but ends with the group instead of with the request.
func (g *group) detach(request context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(request))
	unlink := context.AfterFunc(g.ctx, cancel)

	return ctx, func() {
		unlink()
		cancel()
	}
}

// close refuses new work, and returns a context that ends once the running work has.
func (g *group) close() context.Context {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.isClosed = true

	busy, markIdle := context.WithCancel(context.Background())
	go func() {
		g.running.Wait()
		markIdle()
	}()
	return busy
}
