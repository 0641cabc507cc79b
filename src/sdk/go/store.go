package xcron

import (
	"context"
	"sync"
)

// claim is the result of reserving a run in a store.
type claim int

const (
	// claimRunning means that another request has reserved the run.
	claimRunning claim = iota
	// claimDone means that the run has succeeded before.
	claimDone
	// claimStale means that the callback comes from a node that no longer leads the task.
	claimStale
	// claimNew means that the caller has reserved the run, and must finish it.
	claimNew
)

// store records which runs are in progress or done, so that a receiver can ignore duplicates.
type store interface {
	claim(ctx context.Context, run *Run) (claim, error)
	finish(ctx context.Context, run *Run, hasSucceeded bool) error
}

const memoryStoreEntries = 100_000

// recentMap keeps at least the latest memoryStoreEntries keys, and at most twice as many.
type recentMap[V any] struct {
	newer map[string]V
	older map[string]V
}

func (m *recentMap[V]) get(key string) V {
	if value, exists := m.newer[key]; exists {
		return value
	}
	return m.older[key]
}

func (m *recentMap[V]) put(key string, value V) {
	if m.newer == nil || len(m.newer) >= memoryStoreEntries {
		m.older = m.newer
		m.newer = map[string]V{}
	}
	m.newer[key] = value
}

type memoryStore struct {
	mu          sync.Mutex
	running     map[string]bool
	done        recentMap[bool]
	generations recentMap[int64]
}

func (s *memoryStore) claim(_ context.Context, run *Run) (claim, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	switch {
	case s.done.get(run.ID):
		return claimDone, nil
	case run.Generation < s.generations.get(run.taskKey()):
		return claimStale, nil
	case s.running[run.ID]:
		return claimRunning, nil
	}

	// The generation is not signed, so the replay of a known run must not raise it.
	s.generations.put(run.taskKey(), run.Generation)
	s.running[run.ID] = true
	return claimNew, nil
}

func (s *memoryStore) finish(_ context.Context, run *Run, hasSucceeded bool) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	delete(s.running, run.ID)
	if hasSucceeded {
		s.done.put(run.ID, true)
	}
	return nil
}
