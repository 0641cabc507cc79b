package xcron

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"strconv"
	"strings"
	"time"
)

const testIDPrefix = "7e577e577e577e57"

// Run is one run of a task, as its handler sees it. A Run that you construct in a unit test sends no reports.
// Outside a batch, the signature covers only ID and Body.
type Run struct {
	// ID is the same on every attempt, as are Due and Period.
	ID        string
	Namespace string
	Task      string
	Due       time.Time
	// Attempt counts from 1.
	Attempt int
	// Period is the hour, day, week or month to process, such as "2027-03-02", if the task has a period.
	Period string
	// Generation is a fencing token, which rises when another node takes over the task.
	Generation int64
	Body       json.RawMessage
	// Header has the request's headers. The runs of a batch share them.
	Header http.Header

	sentAt time.Time
	logger *slog.Logger
	job    *job
}

// Decode parses the JSON body into target.
func (r *Run) Decode(target any) error {
	return json.Unmarshal(r.Body, target)
}

// Log writes a line to the application's logger, and to the live output of a long job.
// It is safe for concurrent use, and never waits for xcron.
func (r *Run) Log(text string) {
	text = strings.TrimSuffix(text, "\n")
	if r.job != nil {
		r.job.output.AppendLine(text)
	}
	r.log().Info(text)
}

// Logf is like [Run.Log], with the formatting of [fmt.Sprintf].
func (r *Run) Logf(format string, args ...any) {
	r.Log(fmt.Sprintf(format, args...))
}

// Progress reports in the background how much of a long job is done, from 0 to 1. Outside a job it does nothing.
func (r *Run) Progress(fraction float64, message string) {
	if r.job != nil {
		r.job.setProgress(fraction, message)
	}
}

// Fence is the fencing token of a long job, which rises with each claim of the task's jobs. It is 0 outside a job.
func (r *Run) Fence() int64 {
	if r.job == nil {
		return 0
	}
	return r.job.fence.Load()
}

func (r *Run) log() *slog.Logger {
	return cmp.Or(r.logger, slog.Default()).With("task", r.Task, "run", r.ID)
}

func (r *Run) isTest() bool {
	return strings.HasPrefix(r.ID, testIDPrefix)
}

// taskKey is the key under which a store keeps the task's highest generation.
func (r *Run) taskKey() string {
	return r.Namespace + "/" + r.Task
}

func isBatch(header http.Header) bool {
	return header.Get("Xcron-Batch") != ""
}

// parseRuns reads the run of a callback, or the runs of a batch.
func parseRuns(header http.Header, body []byte) ([]*Run, error) {
	var runs []*Run
	var err error
	if isBatch(header) {
		err = json.Unmarshal(body, &runs)
	} else {
		runs, err = parseSingleRun(header, body)
	}
	if err != nil {
		return nil, err
	}

	namespace := header.Get("Xcron-Namespace")
	for _, run := range runs {
		if run == nil || !isName(run.ID) || !isName(run.Task) || !isName(namespace) {
			return nil, errors.New("a run lacks its id, task or namespace")
		}
		run.Namespace = namespace
		run.Header = header
	}
	return runs, nil
}

func parseSingleRun(header http.Header, body []byte) ([]*Run, error) {
	due, dueErr := time.Parse(time.RFC3339, header.Get("Xcron-Due"))
	attempt, attemptErr := strconv.Atoi(header.Get("Xcron-Attempt"))
	generation, generationErr := strconv.ParseInt(header.Get("Xcron-Generation"), 10, 64)
	if cmp.Or(dueErr, attemptErr, generationErr) != nil {
		return nil, errors.New("xcron-due, xcron-attempt or xcron-generation is missing or invalid")
	}

	return []*Run{{
		ID:         header.Get("Webhook-Id"),
		Task:       header.Get("Xcron-Task-Id"),
		Due:        due,
		Attempt:    attempt,
		Period:     header.Get("Xcron-Period"),
		Generation: generation,
		Body:       body,
	}}, nil
}

// isName limits the values that the store keeps.
func isName(text string) bool {
	return text != "" && len(text) <= 128 && isPrintableWord(text)
}
