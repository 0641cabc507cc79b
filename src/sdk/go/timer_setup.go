package xcron

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// In a pool of five connections, three handlers and the reserved slot leave one for the application.
	defaultConcurrency = 3
	// setupGrace is how long the background loop gets for a setup that is due, before a request does it.
	setupGrace = 5 * time.Second
	// firstSetupMax is how long Start waits for xcron.
	firstSetupMax = 10 * time.Second
)

type flowLimits struct {
	Concurrency int    `json:"concurrency,omitzero"`
	Rate        string `json:"rate,omitzero"`
}

type timersFlow struct {
	flowLimits
	// Owner is set if `xcron apply` manages the flow.
	Owner string `json:"owner"`
}

// timerSetup prepares xcron for the timers of one URL: their flow's limit, and the task that calls reconcile.
// A background loop repeats it. Serverless platforms freeze that loop, so a call that finds it overdue does it instead.
type timerSetup struct {
	config Config

	// While isDown is set, ScheduleTx only writes rows.
	isDown atomic.Bool
	// hasReconciler tells whether the latest setup has put the task of reconcile, which creates lost tasks.
	hasReconciler atomic.Bool
	// totalLimit is the limit of all processes together, or 0.
	totalLimit atomic.Int64
	dueMs      atomic.Int64
	// acceptedOptions has the handlers and options that xcron has accepted since a setup or the queue last failed.
	acceptedOptions cache[bool]

	// running is held during a setup, and guards the fields below.
	running   sync.Mutex
	isFailing bool
	hasWarned bool
}

func newTimerSetup(config Config) *timerSetup {
	setup := &timerSetup{config: config}
	setup.totalLimit.Store(int64(config.Concurrency))
	return setup
}

func (s *timerSetup) processLimit() int {
	return cmp.Or(s.config.ProcessConcurrency, int(s.totalLimit.Load()), defaultConcurrency)
}

func (s *timerSetup) markDown(err error) {
	if !s.isDown.Swap(true) {
		s.config.Logger.Warn("xcron: timers wait in the database until xcron takes them", "error", err)
	}
	s.dueMs.Store(nowMs())
}

// runFirst returns only the errors that a person must fix.
func (s *timerSetup) runFirst(ctx context.Context, tasks timerTasks) error {
	s.running.Lock()
	defer s.running.Unlock()

	ctx, cancel := context.WithTimeout(ctx, firstSetupMax)
	defer cancel()

	err := s.run(ctx, tasks)
	if isRefused(err) || errors.Is(err, context.Canceled) {
		return err
	}
	return nil
}

func (s *timerSetup) runIfDue(ctx context.Context, tasks timerTasks) {
	if nowMs() >= s.dueMs.Load() && s.running.TryLock() {
		defer s.running.Unlock()
		// The error is logged, and the setup is due again.
		_ = s.run(ctx, tasks)
	}
}

func (s *timerSetup) runIfOverdue(ctx context.Context, tasks timerTasks) {
	if msFromNow(-setupGrace) >= s.dueMs.Load() {
		s.runIfDue(ctx, tasks)
	}
}

func (s *timerSetup) run(ctx context.Context, tasks timerTasks) error {
	err := s.prepare(ctx, tasks)
	if errors.Is(err, context.Canceled) {
		return err
	}
	if err != nil {
		s.hasReconciler.Store(false)
		s.acceptedOptions.clear()
	}

	switch {
	case err == nil:
		s.isDown.Store(false)
		s.dueMs.Store(msFromNow(2 * s.config.ReconcileEvery))
	case isRefused(err):
		// xcron is up. ScheduleTx must contact it, so that the application sees a refusal.
		s.isDown.Store(false)
		s.dueMs.Store(nowMs())
	case errors.As(err, new(*APIError)):
		// The fault may concern only the task of reconcile. ScheduleTx finds out whether its own requests work.
		s.dueMs.Store(nowMs())
	default:
		s.markDown(err)
	}

	if err != nil && !s.isFailing {
		s.config.Logger.Warn("xcron: the setup of timers failed", "error", err)
	}
	s.isFailing = err != nil
	return err
}

func (s *timerSetup) prepare(ctx context.Context, tasks timerTasks) error {
	flow, err := s.readFlow(ctx, tasks)
	if err != nil {
		return err
	}

	var clock struct{ Frozen bool }
	if err := tasks.client.Do(ctx, http.MethodGet, "/v1/clock", nil, &clock); err != nil {
		return err
	}
	// On the test clock, the task of reconcile would add thousands of callbacks to each simulated day.
	if clock.Frozen {
		s.hasReconciler.Store(false)
		return nil
	}

	s.setLimit(ctx, tasks, flow)
	if err := tasks.putReconciler(ctx, s.config.ReconcileEvery); err != nil {
		return err
	}

	s.hasReconciler.Store(true)
	return nil
}

// readFlow learns the limit.
func (s *timerSetup) readFlow(ctx context.Context, tasks timerTasks) (timersFlow, error) {
	var flow timersFlow
	if err := tasks.client.Do(ctx, http.MethodGet, "/v1/flows/"+tasks.flow(), nil, &flow); err != nil {
		return flow, err
	}

	limit := flow.Concurrency
	if flow.Owner == "" {
		limit = cmp.Or(s.config.Concurrency, limit)
	}
	s.totalLimit.Store(int64(limit))
	return flow, nil
}

// setLimit sets the option Concurrency on the flow, unless `xcron apply` manages the flow.
func (s *timerSetup) setLimit(ctx context.Context, tasks timerTasks, flow timersFlow) {
	concurrency := s.config.Concurrency
	if concurrency == 0 || flow.Owner != "" || flow.Concurrency == concurrency {
		return
	}

	limits := flowLimits{Concurrency: concurrency, Rate: flow.Rate}
	err := tasks.client.Do(ctx, http.MethodPut, "/v1/flows/"+tasks.flow(), limits, nil)

	if err != nil && !s.hasWarned {
		remedy := fmt.Sprintf("xcron flow set %s --concurrency %d", tasks.flow(), concurrency)
		s.config.Logger.Warn("xcron: the concurrency of timers could not be set", "error", err, "remedy", remedy)
	}
	s.hasWarned = err != nil
}
