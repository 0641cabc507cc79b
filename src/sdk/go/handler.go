package xcron

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"runtime/debug"
	"slices"
	"sync"
)

// Handler does the work of a run. An error or a panic fails the run.
// As always in Go, a panic in a goroutine that the handler starts ends the process.
//
// The context outlives the HTTP request. It ends when a long job is cancelled, or when [Receiver.Stop] runs out of time.
// The run then fails even if the handler returns nil, because the handler may have stopped early.
type Handler func(ctx context.Context, run *Run) error

// invoke calls the application's code, and turns a panic or a cancellation into an error.
// The error's first line is its summary, and any stack trace follows.
func invoke(ctx context.Context, work func() error) (err error) {
	defer func() {
		if value := recover(); value != nil {
			err = fmt.Errorf("panic: %v\n%s", value, debug.Stack())
		}
	}()

	if err := ctx.Err(); err != nil {
		return err
	}
	if err := work(); err != nil {
		// Only the text is kept. A nil pointer in the error then panics here, where that is recovered.
		return errors.New(err.Error())
	}
	if ctx.Err() != nil {
		return errors.New("the handler returned after it was cancelled")
	}
	return nil
}

// registry holds handlers by name.
type registry[H any] struct {
	mu     sync.RWMutex
	byName map[string]H
}

func (r *registry[H]) add(name string, handler H) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if _, exists := r.byName[name]; exists {
		panic(fmt.Sprintf("xcron: there is already a handler %q", name))
	}
	if r.byName == nil {
		r.byName = map[string]H{}
	}
	r.byName[name] = handler
}

func (r *registry[H]) get(name string) (H, error) {
	r.mu.RLock()
	defer r.mu.RUnlock()

	handler, exists := r.byName[name]
	if !exists {
		return handler, fmt.Errorf("xcron: there is no handler %q; there are %q", name, slices.Sorted(maps.Keys(r.byName)))
	}
	return handler, nil
}

func (r *registry[H]) names() []string {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return slices.Sorted(maps.Keys(r.byName))
}

func (r *registry[H]) isEmpty() bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return len(r.byName) == 0
}
