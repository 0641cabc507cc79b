package xcron

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"
)

const (
	reconcileTimeMax = 15 * time.Second
	// checkBackoffMax is the longest wait between two checks of a row, so that a lost task is replaced within five minutes.
	checkBackoffMax = 3 * time.Minute
	// Limits on listing the tasks of a backlog. The tasks beyond them are read one by one.
	listTimeMax  = 7 * time.Second
	listTasksMax = 200_000
)

// repair is what the task of an overdue timer needs.
type repair int

const (
	repairNothing repair = iota
	repairReplace
	repairRedrive
)

// reconciliation is one call of reconcile. It holds no transaction during a request to xcron.
type reconciliation struct {
	*timers
	stamp    string
	deadline time.Time
	// isIntact has the ids of the tasks that a list has shown to need no repair.
	isIntact map[string]bool
	// failure is the latest error that concerns a single timer, and so must not stop the repair of the others.
	failure error
}

func (t *timers) reconcile(ctx context.Context) error {
	stamp := t.stamps.refresh(ctx)
	t.setup.runIfOverdue(ctx, t.tasks)

	beganMs := nowMs()
	r := &reconciliation{timers: t, stamp: stamp, deadline: time.Now().Add(reconcileTimeMax)}

	for time.Now().Before(r.deadline) {
		page, err := bookkeepResult(ctx, t.db, func(s session) ([]timerRow, error) { return t.table.due(s, beganMs) })
		if err != nil || len(page) == 0 {
			return cmp.Or(err, r.failure)
		}

		unconfirmed, overdue := splitUnconfirmed(page)
		if len(page) == pageRows && len(overdue) > len(unconfirmed) && r.isIntact == nil {
			r.listIntact(ctx, beganMs)
		}

		// Without progress, other transactions have locked all these rows, and the next page would be the same.
		// A page that is not full is the last, because a busy shop adds new rows all the time.
		hasProgressed, err := r.repairPage(ctx, unconfirmed, overdue)
		if err != nil || !hasProgressed || len(page) < pageRows {
			return cmp.Or(err, r.failure)
		}
	}
	return r.failure
}

// splitUnconfirmed separates the rows that are not due yet, and whose task ScheduleTx has left to the background.
func splitUnconfirmed(page []timerRow) (unconfirmed, overdue []timerRow) {
	for _, timer := range page {
		if timer.checkMs == 0 && timer.token != "" && timer.dueMs > nowMs() {
			unconfirmed = append(unconfirmed, timer)
		} else {
			overdue = append(overdue, timer)
		}
	}
	return unconfirmed, overdue
}

// listIntact spares a backlog one request for each timer. It ignores errors, because the remaining tasks are read singly.
func (r *reconciliation) listIntact(ctx context.Context, beforeMs int64) {
	r.isIntact = map[string]bool{}
	ctx, cancel := context.WithTimeout(ctx, listTimeMax)
	defer cancel()

	// Starting at the oldest unchecked row lets the next call continue a list that this call cannot finish.
	var sinceMs int64
	oldest := "SELECT MIN(due_ms) FROM " + r.table.name + " WHERE check_ms < ?"
	if r.db.bookkeep(ctx, func(s session) error { return s.scan(oldest, []any{beforeMs}, &sinceMs) }) != nil {
		return
	}

	query := url.Values{
		"id_prefix":  {"timer-"},
		"due_after":  {At(time.UnixMilli(max(sinceMs-1, 0))).At},
		"due_before": {At(time.Now()).At},
		"page_size":  {fmt.Sprint(pageRows)},
	}
	for len(r.isIntact) < listTasksMax {
		var page struct {
			Tasks         []*Task `json:"tasks"`
			NextPageToken string  `json:"next_page_token"`
		}
		if r.tasks.client.Do(ctx, http.MethodGet, "/v1/tasks?"+query.Encode(), nil, &page) != nil {
			return
		}

		for _, task := range page.Tasks {
			if r.diagnose(task, nowMs()) == repairNothing {
				r.isIntact[task.ID] = true
			}
		}
		if page.NextPageToken == "" {
			return
		}
		query.Set("page_token", page.NextPageToken)
	}
}

// isShownAs reports whether a node may show the URL whole as shown, in which *** stands for a secret.
func isShownAs(whole, shown string) bool {
	if !strings.Contains(shown, "=***") {
		return whole == shown
	}
	pattern := strings.ReplaceAll(regexp.QuoteMeta(shown), regexp.QuoteMeta("=***"), "=[^&]*")
	matches, err := regexp.MatchString("^"+pattern+"$", whole)
	return err == nil && matches
}

// diagnose chooses the repair of an overdue timer's task. A task that is due after latestMs counts as postponed.
func (r *reconciliation) diagnose(task *Task, latestMs int64) repair {
	switch {
	case task == nil:
		return repairReplace
	case task.Paused != nil:
		return repairNothing
	case !isShownAs(r.tasks.url, task.Callback.URL) || task.Callback.SignWith != r.tasks.signWith:
		return repairReplace
	case len(task.Retrying) > 0:
		// A replacement would restart the time after which xcron alerts.
		return repairNothing
	case task.Status == "pending" && task.NextDueAt.UnixMilli() <= latestMs:
		return repairNothing
	case task.Status != "pending" && openFailure(task) != "":
		return repairRedrive
	default:
		return repairReplace
	}
}

func hasEndedCleanly(task *Task) bool {
	return task != nil && task.Status != "pending" && len(task.Retrying) == 0 && openFailure(task) == ""
}

// openFailure returns the id of a failed run that can be sent again, or "".
func openFailure(task *Task) string {
	for _, outcome := range slices.Backward(task.Outcomes) {
		if outcome.Open && outcome.RunID != "" {
			return outcome.RunID
		}
	}
	return ""
}

// checked plans a row's next check. The wait equals the time that the timer has been overdue, so it doubles.
func (r *reconciliation) checked(timer timerRow) timerRow {
	now := nowMs()
	wait := max(now-timer.dueMs, r.config.ReconcileEvery.Milliseconds())

	timer.checkMs = max(timer.dueMs, now) + min(wait, checkBackoffMax.Milliseconds())
	return timer
}

// repairPlan has the work for one page of rows.
type repairPlan struct {
	// changes maps each row, as it was read, to its new version.
	changes  map[timerRow]timerRow
	lost     []timerRow
	redrives []Object
	// isProof marks the lost timers whose task has ended, and keeps a history. Its handler may have just committed.
	isProof map[timerRow]bool
	// obsolete has the old rows of the timers that got a new task, except those whose old task is a proof.
	obsolete []timerRow
}

func (r *reconciliation) repairPage(ctx context.Context, unconfirmed, overdue []timerRow) (hasProgressed bool, err error) {
	plan := &repairPlan{changes: map[timerRow]timerRow{}, isProof: map[timerRow]bool{}}
	r.confirm(ctx, unconfirmed, plan)
	for _, timer := range overdue {
		if time.Now().Before(r.deadline) {
			r.inspect(ctx, timer, plan)
		}
	}

	if err := r.replaceLost(ctx, plan); err != nil {
		return false, err
	}
	if len(plan.redrives) > 0 {
		err := r.tasks.client.Do(ctx, http.MethodPost, "/v1/fires:redrive", Object{"fires": plan.redrives}, nil)
		r.failure = cmp.Or(err, r.failure)
	}

	hasProgressed, err = bookkeepResult(ctx, r.db, func(s session) (bool, error) { return r.store(s, plan.changes) })
	if err != nil {
		return false, err
	}
	// Replaced tasks are deleted, so that no open failure outlives a timer that has run.
	return hasProgressed, r.tasks.delete(ctx, plan.obsolete)
}

// confirm creates tasks under the ids that they usually have already. That takes one request, and reading them many.
func (r *reconciliation) confirm(ctx context.Context, timers []timerRow, plan *repairPlan) {
	for index, err := range r.tasks.create(ctx, timers, r.stamp) {
		timer := timers[index]
		changed := r.checked(timer)

		if err != nil {
			r.failure = fmt.Errorf("the task of the timer %q could not be created: %w", timer.id, err)
			changed.checkMs = nowMs()
		}
		plan.changes[timer] = changed
	}
}

func (r *reconciliation) inspect(ctx context.Context, timer timerRow, plan *repairPlan) {
	plan.changes[timer] = r.checked(timer)
	if timer.token == "" || r.isIntact[timer.taskID()] {
		return
	}

	// A row whose repair fails goes behind the other due rows, and the next call tries it again.
	unrepaired := timer
	unrepaired.checkMs = nowMs()

	task, err := r.tasks.get(ctx, timer.taskID())
	if err != nil {
		r.failure = fmt.Errorf("the task of the timer %q could not be read: %w", timer.id, err)
		plan.changes[timer] = unrepaired
		return
	}

	switch r.diagnose(task, max(timer.dueMs, nowMs())+r.config.ReconcileEvery.Milliseconds()) {
	case repairRedrive:
		plan.redrives = append(plan.redrives, Object{"task": task.ID, "fire_id": openFailure(task)})
	case repairReplace:
		plan.changes[timer] = unrepaired
		plan.lost = append(plan.lost, timer)
		plan.isProof[timer] = timer.hasHistory() && hasEndedCleanly(task)
	}
}

// replaceLost creates new tasks, and adds their rows to the plan's changes.
func (r *reconciliation) replaceLost(ctx context.Context, plan *repairPlan) error {
	if len(plan.lost) == 0 {
		return nil
	}

	// If a task has succeeded, its handler has usually deleted the row since the page was read.
	current, err := r.readRows(ctx, idsOf(plan.lost))
	if err != nil {
		return err
	}
	lost := slices.DeleteFunc(current, func(timer timerRow) bool { return !slices.Contains(plan.lost, timer) })

	var renewed []timerRow
	for _, timer := range lost {
		timer.arms++
		renewed = append(renewed, r.checked(timer))
	}

	for index, err := range r.tasks.create(ctx, renewed, r.stamp) {
		if err != nil {
			r.failure = fmt.Errorf("the task of the timer %q could not be created: %w", lost[index].id, err)
			continue
		}
		plan.changes[lost[index]] = renewed[index]
		if !plan.isProof[lost[index]] {
			plan.obsolete = append(plan.obsolete, lost[index])
		}
	}
	return nil
}

// store changes the rows that nobody else has changed or locked, and reports whether it could lock any.
func (r *reconciliation) store(s session, changes map[timerRow]timerRow) (bool, error) {
	locked, err := r.table.tryLock(s, idsOf(slices.Collect(maps.Keys(changes)))...)
	if err != nil {
		return false, err
	}

	checks := map[string]int64{}
	for _, timer := range locked {
		changed, isAsRead := changes[timer]
		switch {
		case !isAsRead:
			continue
		case timer.token == "":
			// A handler that committed by itself has left this marker behind.
			err = r.table.delete(s, timer.id)
		case changed.arms == timer.arms:
			checks[timer.id] = changed.checkMs
		default:
			err = r.table.update(s, changed)
		}
		if err != nil {
			return false, err
		}
	}
	return len(locked) > 0, r.table.setChecks(s, checks)
}
