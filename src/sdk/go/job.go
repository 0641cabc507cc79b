package xcron

// A long job goes through these states:
//
//	claiming  -> working    xcron has granted the sole right to run the job
//	claiming  -> (gone)     another receiver has that right, or xcron refuses the report URL
//	working   -> reporting  the handler has returned, or has ignored a shutdown and is in doubt
//	reporting -> (gone)     a node has accepted the final report
//
// For example, `xcron task cancel-run` makes the next heartbeat cancel the handler's context. The job stays in
// "working", with heartbeats and output, until the handler returns.

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"xcron/internal/tail"
)

const (
	// claimWaitMax is how long the callback's response waits for the claim, so that a refusal shows in the run's history.
	claimWaitMax = time.Second
	// Heartbeats are frequent even if the task needs none, because their responses carry the cancellation.
	heartbeatIntervalMax = 10 * time.Second
	messageBytesMax      = 1 << 10
	traceBytesMax        = 8 << 10
)

var errAbandoned = errors.New("the receiver shut down while the job was running")

type job struct {
	run      *Run
	reporter *reporter
	output   tail.Buffer
	// ctx is the handler's context.
	ctx    context.Context
	cancel context.CancelFunc
	// response gets the reply to the callback, once the claim is decided.
	response chan reply

	fence atomic.Int64
	// progress is the next heartbeat. isUrgent sends it before the usual interval has passed.
	progress atomic.Pointer[report]
	isUrgent atomic.Bool
}

func (r *Receiver) serveJob(request context.Context, run *Run, handler Handler) reply {
	path, err := reportPath(run)
	if err != nil {
		return replyWith(http.StatusBadRequest, err.Error())
	}

	claim, err := r.store.claim(request, run)
	if err != nil {
		run.log().Error("xcron: the store did not claim the run", "error", err)
		return replyFailed
	}
	if claim == claimRunning && r.redirectJob(run, path) {
		return replyAccepted
	}
	if claim != claimNew {
		return replyToClaim[claim]
	}

	select {
	case r.jobSlots <- struct{}{}:
	default:
		r.finish(request, run, false)
		return replyWith(http.StatusTooManyRequests, "the receiver runs too many jobs")
	}

	job := &job{run: run, reporter: newReporter(r.client, run, path), response: make(chan reply, 1)}
	job.ctx, job.cancel = r.work.detach(request)
	// A killed job sends no final report, so its heartbeats name the process.
	job.progress.Store(&report{Status: "running", Message: instance()})
	run.job = job

	// The request is still part of the group, so a shutdown that has just begun waits for this goroutine too.
	r.work.running.Go(func() {
		r.executeJob(job, handler)
		job.cancel()
		<-r.jobSlots
	})

	select {
	case response := <-job.response:
		return response
	case <-time.After(claimWaitMax):
		// xcron may have granted the claim, which the job keeps repeating.
		return replyAccepted
	}
}

// redirectJob gives a working job the report URL of a repeated callback. It returns false if no job can take it.
func (r *Receiver) redirectJob(run *Run, path string) bool {
	r.jobsMu.Lock()
	defer r.jobsMu.Unlock()

	job := r.jobs[run.ID]
	if job == nil || job.ctx.Err() != nil {
		return false
	}

	job.reporter.redirect(path)
	// A rerun needs a new claim, and a heartbeat serves as one.
	job.isUrgent.Store(true)
	return true
}

func (r *Receiver) executeJob(job *job, handler Handler) {
	shutdown := r.work.ctx

	granted, err := job.reporter.deliver(shutdown, *job.progress.Load())
	if err != nil || granted.Cancel {
		r.finish(job.ctx, job.run, false)
		job.decline(shutdown, err)
		return
	}

	r.jobsMu.Lock()
	r.jobs[job.run.ID] = job
	r.jobsMu.Unlock()

	job.fence.Store(granted.Fence)
	job.response <- replyAccepted

	// Heartbeats go on while the store is slow, so that xcron does not lose a job that has succeeded.
	alive, stopSending := context.WithCancel(context.Background())
	go job.sendHeartbeats(alive)
	go job.sendOutput(alive)
	err = job.work(shutdown, handler)

	r.jobsMu.Lock()
	delete(r.jobs, job.run.ID)
	r.jobsMu.Unlock()

	// The run is released before the report, which may trigger a rerun at once. An abandoned handler still holds it.
	if err != errAbandoned {
		r.finish(job.ctx, job.run, err == nil)
	}
	stopSending()
	job.reportResult(shutdown, err)
}

// decline ends a job that has not won its claim. claimErr is nil if another receiver has won.
func (j *job) decline(shutdown context.Context, claimErr error) {
	if claimErr == nil {
		j.response <- replyAccepted
		return
	}

	j.run.log().Error("xcron: the job could not be claimed", "error", claimErr)
	j.response <- replyWith(http.StatusInternalServerError, "no node of the receiver's client accepted the claim")

	if !isPermanent(claimErr) {
		// xcron may have granted the claim, and would then wait for the job until its timeout.
		j.reportResult(shutdown, errors.New("the receiver stopped before the job started"))
	}
}

// work returns the handler's error, or errAbandoned if the handler outlasts a shutdown.
func (j *job) work(shutdown context.Context, handler Handler) error {
	result := make(chan error, 1)
	go func() {
		err := errors.New("the handler called runtime.Goexit")
		defer func() { result <- err }()
		err = invoke(j.ctx, func() error { return handler(j.ctx, j.run) })
	}()

	select {
	case err := <-result:
		return err
	case <-shutdown.Done():
	}

	select {
	case err := <-result:
		return err
	case <-time.After(stopStepMax):
		return errAbandoned
	}
}

func (j *job) setProgress(fraction float64, message string) {
	next := *j.progress.Load()
	// xcron would refuse the whole heartbeat for an invalid fraction, such as 0/0.
	if !math.IsNaN(fraction) {
		fraction = min(max(fraction, 0), 1)
		next.Progress = &fraction
	}
	if message != "" {
		next.Message = clip(message, messageBytesMax)
	}

	j.progress.Store(&next)
	j.isUrgent.Store(true)
}

func (j *job) sendHeartbeats(ctx context.Context) {
	interval := heartbeatIntervalMax
	if limit := headerSeconds(j.run.Header, "Xcron-Job-Heartbeat"); limit >= time.Second {
		interval = min(interval, limit/3)
	}
	// A node stores at most one heartbeat a second.
	tick := min(interval, time.Second)
	// A short timeout leaves time for the next node if one hangs.
	timeout := min(max(interval, time.Second), reportTimeout)

	sentAt := time.Now()
	for sleep(ctx, tick) {
		if !j.isUrgent.Swap(false) && time.Since(sentAt)+tick <= interval {
			continue
		}

		sentAt = time.Now()
		path := j.reporter.newestFirst()[0]
		response, err := j.reporter.send(ctx, *j.progress.Load(), timeout)

		switch {
		case ctx.Err() != nil:
			return
		case err != nil:
			j.run.log().Warn("xcron: a heartbeat failed", "error", err)
			j.isUrgent.Store(true)
		case path != j.reporter.newestFirst()[0]:
			// The response concerns an earlier attempt.
		case response.Cancel:
			j.cancel()
		case response.Fence != 0:
			j.fence.Store(response.Fence)
		}
	}
}

func (j *job) reportResult(shutdown context.Context, failure error) {
	final := *j.progress.Load()
	final.Status = "succeeded"
	if final.Message == instance() {
		final.Message = ""
	}

	trace := ""
	if failure != nil {
		j.run.log().Error("xcron: the job failed", "error", failure)
		final.Status = "failed"
		final.Message = summary(failure, messageBytesMax)
		final.InDoubt = failure == errAbandoned
		// The instance comes last, because alerts quote the end of the output.
		trace = strings.TrimSpace(clip(failure.Error(), traceBytesMax)) + "\n" + instance()
	}

	logged, _ := j.output.Tail(tail.BytesMax - len(trace))
	final.Output = logged + trace

	response, err := j.reporter.deliver(shutdown, final)
	if err != nil {
		j.run.log().Error("xcron: the job's result could not be reported", "error", err)
	} else if response.Late {
		j.run.log().Warn("xcron: the run had already ended when its result arrived")
	}
}

// summary returns the first line of an error, in at most size bytes.
func summary(err error, size int) string {
	line, _, _ := strings.Cut(err.Error(), "\n")
	return clip(line, size)
}

func instance() string {
	host, _ := os.Hostname()
	return fmt.Sprintf("Instance: %s (pid %d)", host, os.Getpid())
}
