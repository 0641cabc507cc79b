package xcron

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	// bodyBytesMax is the size of a full batch, the largest request that xcron sends.
	bodyBytesMax = 4 << 20
	// stopStepMax limits two steps of a shutdown: waiting for cancelled handlers, and sending their reports.
	stopStepMax = 5 * time.Second
	timersRoute = "timers"
)

// shellWord matches the names that a shell takes without quotes.
var shellWord = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._:/-]*$`)

// reply is the response to a callback.
type reply struct {
	status int
	// body is JSON, so that the replies that never change are encoded once.
	body []byte
	// flag is a header that is sent with the value "true".
	flag string
}

func replyWith(status int, detail string) reply {
	return replyJSON(status, Object{"detail": detail})
}

// replyJSON takes a body of strings, whose encoding cannot fail.
func replyJSON(status int, body Object) reply {
	encoded, _ := json.Marshal(body)
	return reply{status: status, body: append(encoded, '\n')}
}

func (r reply) withFlag(header string) reply {
	r.flag = header
	return r
}

var (
	replyDone     = replyWith(http.StatusOK, "done")
	replyAccepted = replyWith(http.StatusAccepted, "accepted")
	replyStopping = replyWith(http.StatusTooManyRequests, "the receiver is stopping").withFlag("Xcron-Busy")
	// The error itself is not sent, because it may hold secrets.
	replyFailed = replyWith(http.StatusInternalServerError, "the run failed: the application's log has the error")

	// 409 makes xcron retry without slowing down the callbacks of other tasks, as 429 and 503 would.
	replyToClaim = map[claim]reply{
		claimDone:    replyWith(http.StatusOK, "already done"),
		claimRunning: replyWith(http.StatusConflict, "the run is still in progress"),
		claimStale:   replyWith(http.StatusConflict, "a newer generation has taken over the task"),
	}
)

// Receiver is the [http.Handler] that xcron calls. It verifies signatures, ignores duplicates and test calls, and
// passes each run to the handler that the last segment of the path names.
type Receiver struct {
	client   *Client
	config   Config
	keys     signingKeys
	store    store
	handlers registry[Handler]
	// serveTimers is nil unless the receiver belongs to an App with timers.
	serveTimers func(context.Context, *Run) reply

	// work has the handlers. upkeep has the background loops, which must outlast them.
	work   *group
	upkeep *group

	jobsMu sync.Mutex
	// jobs has the long jobs whose handlers are working, by their run's id.
	jobs map[string]*job
	// jobSlots has an element for each long job that has not sent its final report.
	jobSlots chan struct{}
	// sharedBatchSlots limits the workers of all batches, unless Config.BatchConcurrency limits those of each.
	sharedBatchSlots chan struct{}
}

// NewReceiver returns a receiver that remembers finished runs in memory. Use [NewApp] to share them between processes.
// Long jobs report to the client's nodes.
func NewReceiver(client *Client, config Config) (*Receiver, error) {
	if client == nil {
		return nil, errors.New("xcron: the client is nil: create one with NewClient")
	}
	if err := config.resolve(); err != nil {
		return nil, err
	}
	keys, err := parseSecrets(config.Secret)
	if err != nil {
		return nil, err
	}

	return &Receiver{
		client:   client,
		config:   config,
		keys:     keys,
		store:    &memoryStore{running: map[string]bool{}},
		work:     newGroup(),
		upkeep:   newGroup(),
		jobs:     map[string]*job{},
		jobSlots: make(chan struct{}, config.MaxJobs),

		sharedBatchSlots: make(chan struct{}, batchWorkers),
	}, nil
}

// Handle serves the tasks whose URL ends in /name. Each task decides whether its runs arrive as single callbacks,
// batches or long jobs. Like [http.ServeMux.Handle], it panics if the name is invalid or taken.
func (r *Receiver) Handle(name string, handler Handler) {
	if name == "" || name == timersRoute || strings.Contains(name, "/") {
		panic(fmt.Sprintf("xcron: the handler's name %q must be one path segment, other than %q", name, timersRoute))
	}
	r.handlers.add(name, handler)
}

// Stop refuses new runs, and waits for the running ones until ctx ends. It then cancels them, takes up to ten more
// seconds to report them, and returns the error of ctx. A job that ignores its cancellation is reported as in doubt.
// A stopped receiver cannot start again.
func (r *Receiver) Stop(ctx context.Context) error {
	busy := r.work.close()

	var err error
	select {
	case <-busy.Done():
	case <-ctx.Done():
		err = ctx.Err()
	}

	r.work.cancel()
	sleep(busy, 2*stopStepMax)

	r.upkeep.cancel()
	sleep(r.upkeep.close(), time.Second)
	return err
}

// ServeHTTP implements [http.Handler].
func (r *Receiver) ServeHTTP(w http.ResponseWriter, request *http.Request) {
	began := time.Now()
	name := path.Base(request.URL.Path)
	request.Body = http.MaxBytesReader(w, request.Body, bodyBytesMax)

	response := r.serve(name, request)

	if name == timersRoute {
		setPace(w.Header(), request.Header, response.status, time.Since(began))
	}
	if response.flag != "" {
		w.Header().Set(response.flag, "true")
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(response.status)
	// xcron retries a callback whose response is lost.
	_, _ = w.Write(response.body)
}

func (r *Receiver) serve(name string, request *http.Request) reply {
	body, err := io.ReadAll(request.Body)
	if _, isTooLarge := errors.AsType[*http.MaxBytesError](err); isTooLarge {
		return replyWith(http.StatusRequestEntityTooLarge, "the body is too large")
	}
	if err != nil {
		return replyWith(http.StatusBadRequest, "the body is incomplete")
	}

	header := request.Header
	if isBatch(header) || header.Get("Xcron-Report-Url") != "" {
		// These handlers can outlive the request, whose headers the server may then reuse.
		header = header.Clone()
	}

	sentAt, err := r.keys.verify(header, body)
	if err != nil {
		return replyWith(http.StatusUnauthorized, err.Error())
	}
	runs, err := parseRuns(header, body)
	if err != nil {
		return replyWith(http.StatusBadRequest, "not a callback of xcron: "+err.Error())
	}

	isMarkedTest := header.Get("Xcron-Test") == "true" || strings.HasPrefix(header.Get("Webhook-Id"), testIDPrefix)
	for _, run := range runs {
		// The header xcron-test is not signed. A success would lose a real run to which it was added.
		if isMarkedTest && !run.isTest() {
			return replyWith(http.StatusConflict, "nothing was run: a test call must have a test id")
		}
		run.sentAt = sentAt
		run.logger = r.config.Logger
	}

	serveRun, err := r.route(name, header)
	if err != nil {
		return r.replyNoHandler(name, runs)
	}
	admit := func(run *Run) reply { return r.admit(request.Context(), run, serveRun) }

	// A retry comes in a batch only if its task has callback.batch, and is then never sent alone.
	hasRetries := slices.ContainsFunc(runs, func(run *Run) bool { return run.Attempt > 1 })
	if isBatch(header) && name == timersRoute && !hasRetries {
		return serveTimerBatch(runs, admit)
	}
	if isBatch(header) {
		areTimers := name == timersRoute
		return serveBatch(runs, admit, headerSeconds(header, "Xcron-Timeout"), r.batchSlots(areTimers), areTimers)
	}
	return admit(runs[0])
}

// replyNoHandler names the command that ends the task's failures, because alerts quote this response.
func (r *Receiver) replyNoHandler(name string, runs []*Run) reply {
	task := "ID"
	if len(runs) > 0 && shellWord.MatchString(runs[0].Task) {
		task = runs[0].Task
	}
	option := ""
	if len(runs) > 0 && shellWord.MatchString(runs[0].Namespace) {
		option = " --namespace " + runs[0].Namespace
	}

	detail := fmt.Sprintf("this application has no handler %.128q. Deploy it again, or run: xcron task delete %s%s", name, task, option)
	return replyJSON(http.StatusNotFound, Object{"detail": detail, "handlers": r.handlers.names()})
}

// route returns the function that serves the request's runs.
func (r *Receiver) route(name string, header http.Header) (func(context.Context, *Run) reply, error) {
	if name == timersRoute && r.serveTimers != nil {
		return r.serveTimers, nil
	}

	handler, err := r.handlers.get(name)
	if err != nil {
		return nil, err
	}

	serve := r.serveCallback
	if header.Get("Xcron-Report-Url") != "" && !isBatch(header) {
		serve = r.serveJob
	}
	return func(ctx context.Context, run *Run) reply { return serve(ctx, run, handler) }, nil
}

func (r *Receiver) admit(ctx context.Context, run *Run, serve func(context.Context, *Run) reply) reply {
	if run.isTest() {
		return replyWith(http.StatusOK, "test call: the handler was skipped")
	}
	if !r.work.enter() {
		return replyStopping
	}
	defer r.work.leave()

	return serve(ctx, run)
}

func (r *Receiver) serveCallback(request context.Context, run *Run, handler Handler) reply {
	claim, err := r.store.claim(request, run)
	if err != nil {
		run.log().Error("xcron: the store did not claim the run", "error", err)
		return replyFailed
	}
	if claim != claimNew {
		return replyToClaim[claim]
	}

	ctx, cancel := r.work.detach(request)
	defer cancel()

	hasSucceeded := false
	defer func() { r.finish(ctx, run, hasSucceeded) }()

	if err := invoke(ctx, func() error { return handler(ctx, run) }); err != nil {
		run.log().Error("xcron: the run failed", "error", err)
		return replyFailed
	}
	hasSucceeded = true
	return replyDone
}

// finish only logs the store's error, because reporting finished work as failed would make xcron repeat it.
func (r *Receiver) finish(ctx context.Context, run *Run, hasSucceeded bool) {
	if err := r.store.finish(context.WithoutCancel(ctx), run, hasSucceeded); err != nil {
		run.log().Error("xcron: the store did not record the end of the run", "error", err)
	}
}
