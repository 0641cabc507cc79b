package xcron

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"time"
)

const (
	// keyLabel lets xcron find a key's tasks, unless the timer's own labels leave no room for it.
	keyLabel  = "xcron-key"
	labelsMax = 8
)

var plainHandlerName = regexp.MustCompile(`^[A-Za-z0-9._-]{1,40}$`)

// timerCall is the body of a callback to the timers' URL.
type timerCall struct {
	Key      string `json:"key,omitzero"`
	Token    string `json:"token,omitzero"`
	Handler  string `json:"handler,omitzero"`
	Database string `json:"database,omitzero"`
	OwnFlow  bool   `json:"own_flow,omitzero"`
	// Reconcile is the only field in a callback of the recurring task.
	Reconcile json.RawMessage `json:"reconcile,omitzero"`
}

// timerTasks manages the tasks that wake the timers of one URL.
type timerTasks struct {
	client   *Client
	url      string
	signWith string
	// sendsFullDelay is set for the ScheduleTx that waits for xcron. Later requests send what remains of a timer's delay.
	sendsFullDelay bool
}

// flow has the limits of all timers without a flow of their own.
func (t timerTasks) flow() string {
	return "timers-" + digest(t.url)
}

func (t timerTasks) handlerFlow(handler string) string {
	if !plainHandlerName.MatchString(handler) {
		handler = digest(handler)
	}
	return t.flow() + ":" + handler
}

func (t timerTasks) reconcilerID() string {
	return "timers-reconcile-" + digest(t.url)
}

// create returns an error for each timer, which is nil if xcron now has its task.
func (t timerTasks) create(ctx context.Context, timers []timerRow, stamp string) []error {
	errs := make([]error, len(timers))
	specs := make([]*TaskSpec, len(timers))
	for index, timer := range timers {
		specs[index], errs[index] = t.spec(timer, stamp)
	}
	t.createEach(ctx, specs, errs)

	// xcron refuses a due time that has passed by its own clock. Those tasks are created again, to run at once.
	for index, err := range errs {
		if hasCode(err, "past") {
			specs[index].Schedule = After(0)
		} else {
			specs[index] = nil
		}
	}
	t.createEach(ctx, specs, errs)
	return errs
}

// createEach creates the specs that are not nil, and stores each result at the same index of errs.
func (t timerTasks) createEach(ctx context.Context, specs []*TaskSpec, errs []error) {
	var items []BatchItem
	var indexes []int
	for index, spec := range specs {
		if spec != nil {
			items = append(items, BatchItem{Create: spec})
			indexes = append(indexes, index)
		}
	}

	results, err := t.client.Batch(ctx, items)
	for item, index := range indexes {
		errs[index] = err
		if err == nil && !hasCode(results[item].Err, "id_taken") {
			errs[index] = results[item].Err
		}
	}
}

func hasCode(err error, code string) bool {
	var problem *APIError
	return errors.As(err, &problem) && problem.Code == code
}

func (t timerTasks) spec(timer timerRow, stamp string) (*TaskSpec, error) {
	definition, err := timer.parse()
	if err != nil {
		return nil, err
	}
	due := time.UnixMilli(timer.dueMs).UTC()
	isReplacement := timer.arms > 0

	schedule := At(due)
	if definition.AfterMs != nil && !t.sendsFullDelay {
		schedule = After(time.Until(due))
	} else if definition.AfterMs != nil {
		schedule = After(time.Duration(*definition.AfterMs) * time.Millisecond)
	}

	// A task cannot be due in the past, so the name of a late one tells alerts the original due time.
	name := fmt.Sprintf("%.128s", timer.id)
	if isReplacement && timer.dueMs < nowMs() {
		name = fmt.Sprintf("%.100s (due %s)", timer.id, due.Format(time.RFC3339))
	}

	labels := map[string]string{}
	if len(definition.Labels) < labelsMax {
		labels[keyLabel] = digest(timer.id)
	}
	maps.Copy(labels, definition.Labels)

	body := timerCall{
		Key:      timer.id,
		Token:    timer.token,
		Handler:  definition.Handler,
		Database: stamp,
		OwnFlow:  definition.Flow != "",
	}
	return &TaskSpec{
		ID:           timer.taskID(),
		Name:         name,
		Labels:       labels,
		Schedule:     schedule,
		Callback:     Callback{URL: t.url, SignWith: t.signWith, Body: body},
		Flow:         cmp.Or(definition.Flow, t.handlerFlow(definition.Handler)),
		Retry:        cmp.Or(definition.Retry, Retry{Preset: "persistent"}),
		OverdueAfter: definition.OverdueAfter,
		History:      definition.History,
	}, nil
}

// get returns nil if xcron confirms that there is no such task.
func (t timerTasks) get(ctx context.Context, id string) (*Task, error) {
	task, err := t.client.GetTask(ctx, id)
	if errors.Is(err, ErrNotFound) {
		return nil, nil
	}
	return task, err
}

func (t timerTasks) delete(ctx context.Context, timers []timerRow) error {
	var items []BatchItem
	for _, timer := range timers {
		items = append(items, BatchItem{Delete: timer.taskID()})
	}

	_, err := t.client.Batch(ctx, items)
	return err
}

func (t timerTasks) putReconciler(ctx context.Context, every time.Duration) error {
	// With this placeholder, xcron counts a successful run as resolving the earlier failed ones.
	body := Object{"reconcile": "{{last_success}}"}

	task := TaskSpec{
		ID:       t.reconcilerID(),
		Schedule: Every(every),
		Callback: Callback{URL: t.url, SignWith: t.signWith, Template: true, Body: body, Timeout: Duration(time.Minute)},
		// While the application is down, one run keeps retrying and alerts once, instead of every run failing.
		Overlap: "skip",
		Retry:   Retry{MaxAttempts: 1000, InitialDelay: Duration(every), Factor: 1, MaxDelay: Duration(7 * 24 * time.Hour)},
	}

	// A new interval would otherwise cancel the run in progress, which may be the one that does this setup.
	_, err := t.client.PutTask(ctx, task, Param("revive", "true"), Param("open_runs", "keep"))
	return err
}
