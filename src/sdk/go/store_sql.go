package xcron

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	holderDone   = "done"
	leasePrefix  = "lease:"
	runRetention = 30 * 24 * time.Hour
	// fenceMargin allows for clock skew, and for the time that a node needs to notice that it was replaced.
	fenceMargin = 10 * time.Second
)

// runRow is a row of xcron_runs, which expires at checkMs. Its id says what it records:
//
//	ID               whether the run is done
//	lease:ID         which process is working on the run
//	NAMESPACE/TASK   the task's highest generation
//
// The lease is a separate row, because its renewals would make MarkDoneTx fail under snapshot isolation.
type runRow struct {
	id         string
	holder     string
	generation int64
	checkMs    int64
}

var runsTable = table[runRow]{
	name:        "xcron_runs",
	definitions: []string{"holder VARCHAR(32)", "generation BIGINT", "check_ms BIGINT"},
	fields:      func(row *runRow) []any { return []any{&row.id, &row.holder, &row.generation, &row.checkMs} },
}

func msFromNow(delay time.Duration) int64 {
	return time.Now().Add(delay).UnixMilli()
}

// sqlStore recognises duplicates with a table that all processes share.
type sqlStore struct {
	db     *database
	lease  time.Duration
	holder string
	logger *slog.Logger

	// held has the ids of the runs that this process has claimed.
	held sync.Map
	// needsSweep is set by each claim, so that an idle process leaves the database alone.
	needsSweep atomic.Bool
	startLoops func()
}

func newSQLStore(db *database, config Config, upkeep *group) *sqlStore {
	store := &sqlStore{db: db, lease: config.Lease, holder: randomID(), logger: config.Logger}
	store.startLoops = sync.OnceFunc(func() {
		upkeep.spawn(store.renewLeases)
		upkeep.spawn(store.sweep)
	})
	return store
}

func (store *sqlStore) claim(ctx context.Context, run *Run) (claim, error) {
	if _, isHeld := store.held.Load(run.ID); isHeld {
		return claimRunning, nil
	}

	result, err := bookkeepResult(ctx, store.db, func(s session) (claim, error) { return store.claimRows(s, run) })
	if err != nil || result != claimNew {
		return result, err
	}

	if _, isHeld := store.held.LoadOrStore(run.ID, true); isHeld {
		return claimRunning, nil
	}
	store.needsSweep.Store(true)
	store.startLoops()
	return claimNew, nil
}

func (store *sqlStore) claimRows(s session, run *Run) (claim, error) {
	lease, err := runsTable.lock(s, runRow{id: leasePrefix + run.ID})
	if err != nil || lease.checkMs > nowMs() {
		return claimRunning, err
	}

	known, err := runsTable.lock(s, runRow{id: run.ID})
	if err != nil {
		return claimRunning, err
	}
	if known.holder == holderDone {
		return claimDone, nil
	}

	task := runRow{id: run.taskKey(), generation: run.Generation, checkMs: msFromNow(runRetention)}
	highest, err := runsTable.lock(s, task)
	if err != nil {
		return claimRunning, err
	}
	// A former leader starts no attempts. So a lower generation that was sent much later comes from a new cluster.
	fencedUntil := time.UnixMilli(highest.checkMs).Add(fenceMargin - runRetention)
	if run.Generation < highest.generation && !run.sentAt.After(fencedUntil) {
		return claimStale, nil
	}

	lease = runRow{id: lease.id, holder: store.holder, checkMs: msFromNow(store.lease)}
	known = runRow{id: run.ID, holder: store.holder, checkMs: msFromNow(store.lease)}
	return claimNew, runsTable.update(s, task, lease, known)
}

func (store *sqlStore) finish(ctx context.Context, run *Run, hasSucceeded bool) error {
	defer store.held.Delete(run.ID)

	return store.db.bookkeep(ctx, func(s session) error {
		lease, err := runsTable.lock(s, runRow{id: leasePrefix + run.ID})
		if err == nil && (lease.holder == store.holder || lease.holder == "") {
			err = runsTable.delete(s, lease.id)
		}
		if err != nil {
			return err
		}

		known, err := runsTable.lock(s, runRow{id: run.ID})
		switch {
		case err != nil || known.holder == holderDone:
			return err
		case hasSucceeded:
			return runsTable.update(s, doneRow(run))
		case known.holder == store.holder:
			return runsTable.delete(s, run.ID)
		default:
			return nil
		}
	})
}

func doneRow(run *Run) runRow {
	return runRow{id: run.ID, holder: holderDone, checkMs: msFromNow(runRetention)}
}

func (store *sqlStore) renewLeases(ctx context.Context) {
	for sleep(ctx, store.lease/3) {
		var ids []any
		for id := range store.held.Range {
			ids = append(ids, leasePrefix+id.(string))
		}

		for page := range slices.Chunk(ids, pageRows) {
			err := store.db.bookkeep(ctx, func(s session) error { return store.extend(s, page) })
			if err != nil && ctx.Err() == nil {
				store.logger.Error("xcron: the leases of runs were not renewed", "error", err)
			}
		}
	}
}

func (store *sqlStore) extend(s session, ids []any) error {
	leases, err := runsTable.tryLock(s, ids...)
	if err != nil {
		return err
	}

	checks := map[string]int64{}
	for _, lease := range leases {
		if lease.holder == store.holder {
			checks[lease.id] = msFromNow(store.lease)
		}
	}
	return runsTable.setChecks(s, checks)
}

func (store *sqlStore) sweep(ctx context.Context) {
	for sleep(ctx, store.lease/3) {
		hasMore := store.needsSweep.Swap(false)

		for hasMore && sleep(ctx, 50*time.Millisecond) {
			var err error
			hasMore, err = bookkeepResult(ctx, store.db, deleteExpiredRuns)
			if err != nil && ctx.Err() == nil {
				store.logger.Warn("xcron: expired runs were not deleted", "error", err)
				break
			}
		}
	}
}

// deleteExpiredRuns handles one page of rows, and reports whether there may be more.
func deleteExpiredRuns(s session) (bool, error) {
	// Rows get another hour, because a holder may still renew a lease that has just lapsed.
	beforeMs := msFromNow(-time.Hour)
	page, err := runsTable.due(s, beforeMs)
	if err != nil {
		return false, err
	}

	var leaseIDs []any
	for _, row := range page {
		leaseIDs = append(leaseIDs, leasePrefix+row.id)
	}
	leases, err := runsTable.read(s, leaseIDs...)
	if err != nil {
		return false, err
	}

	isLive := map[string]bool{}
	for _, lease := range leases {
		isLive[lease.id] = lease.checkMs >= beforeMs
	}
	var ids []any
	for _, row := range page {
		if !isLive[leasePrefix+row.id] {
			ids = append(ids, row.id)
		}
	}

	expired, err := runsTable.tryLock(s, ids...)
	for _, row := range expired {
		if err == nil && row.checkMs < beforeMs {
			err = runsTable.delete(s, row.id)
		}
	}
	return len(expired) > 0 && len(page) == pageRows, err
}
