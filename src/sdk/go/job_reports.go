package xcron

import (
	"context"
	"errors"
	"net/http"
	"regexp"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// After a failover, the new leader must hear from a job every reportRetryMax, or may declare it lost.
	reportRetryMax = 5 * time.Second
	reportTimeout  = 4 * time.Second
	// A report URL expires a week after the job's timeout, which is at most a week.
	reportLifetime = 14 * 24 * time.Hour
	reportPathsMax = 4
	// The seconds without a report after which xcron counts the job as dead, unless its task sets another limit.
	declaredHeartbeat = "60"
)

// The characters are restricted, so that a forged URL cannot send reports to another route of the API.
var reportURL = regexp.MustCompile(`/v1/reports/([A-Za-z0-9]+)\.[A-Za-z0-9._-]+$`)

// report is a claim, a heartbeat or a final report.
type report struct {
	Status   string   `json:"status"`
	Claimant string   `json:"claimant"`
	Progress *float64 `json:"progress,omitzero"`
	Message  string   `json:"message,omitzero"`
	Output   string   `json:"output,omitzero"`
	InDoubt  bool     `json:"in_doubt,omitzero"`
}

type reportResponse struct {
	Cancel bool
	Fence  int64
	Late   bool
}

// reportPath returns the run's report URL without its origin, which the signature does not cover.
func reportPath(run *Run) (string, error) {
	match := reportURL.FindStringSubmatch(run.Header.Get("Xcron-Report-Url"))
	if match == nil || match[1] != run.ID {
		return "", errors.New("xcron-report-url is not a report URL of this run")
	}
	return match[0], nil
}

// reporter sends the reports of one execution of a job, to the newest of its report URLs that xcron accepts.
type reporter struct {
	client   *Client
	run      *Run
	claimant string
	// accepted is the path of the latest successful report.
	accepted atomic.Pointer[string]

	mu    sync.Mutex
	paths []string
}

func newReporter(client *Client, run *Run, path string) *reporter {
	return &reporter{client: client, run: run, claimant: randomID(), paths: []string{path}}
}

// redirect adds the path of a repeated callback. The original path is always kept, in case later ones are forged.
func (r *reporter) redirect(path string) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if !slices.Contains(r.paths, path) {
		r.paths = slices.Insert(r.paths, 0, path)
	}
	if len(r.paths) > reportPathsMax {
		r.paths = slices.Delete(r.paths, reportPathsMax-1, reportPathsMax)
	}
}

func (r *reporter) newestFirst() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.paths)
}

// deliver repeats a claim or a final report until it is accepted or refused. After a shutdown it still tries once.
func (r *reporter) deliver(shutdown context.Context, body report) (reportResponse, error) {
	began := time.Now()

	for retries := 0; ; retries++ {
		latestRetry := time.Now().Add(reportRetryMax)
		response, err := r.send(context.Background(), body, reportTimeout)
		if err == nil || isPermanent(err) || shutdown.Err() != nil || time.Since(began) > reportLifetime {
			return response, err
		}

		r.run.log().Warn("xcron: a report will be retried", "status", body.Status, "error", err)
		sleep(shutdown, min(backoff(retries), time.Until(latestRetry)))
	}
}

func (r *reporter) send(ctx context.Context, body report, timeout time.Duration) (response reportResponse, err error) {
	body.Claimant = r.claimant

	for _, path := range r.newestFirst() {
		response, err = postReport(ctx, r.client.with(timeout, 0), path, body)
		if err == nil {
			r.accepted.Store(&path)
		}
		if !isPermanent(err) {
			break
		}
	}
	return response, err
}

// postReport tries each node once. Its error is permanent only if that of every node is.
func postReport(ctx context.Context, client *Client, path string, body report) (reportResponse, error) {
	var response struct {
		reportResponse
		// Cancel is required, so that the JSON of some other server cannot grant a claim.
		Cancel *bool
	}
	post := &call{method: http.MethodPost, path: path, body: body, result: &response}
	if err := post.prepare(); err != nil {
		return reportResponse{}, err
	}
	post.header.Set("Xcron-Job-Heartbeat", declaredHeartbeat)

	var failure error
	endpoint := client.current.Load()
	for range client.config.Endpoints {
		err := client.attempt(ctx, endpoint, post)
		if err == nil && response.Cancel == nil {
			err = errors.New("xcron: not the response to a report")
		}
		if err == nil {
			return reportResponse{Cancel: *response.Cancel, Fence: response.Fence, Late: response.Late}, nil
		}

		if failure == nil || !isPermanent(err) {
			failure = err
		}
		if ctx.Err() != nil {
			break
		}
		endpoint = client.failOver(endpoint)
	}
	return reportResponse{}, failure
}
