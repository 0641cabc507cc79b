package xcron

import (
	"bytes"
	"encoding/json"
	"errors"
	"time"
)

// Object is a JSON object in the API's form, for the options that have no type in this package.
type Object = map[string]any

// TaskSpec defines a task. Zero fields get xcron's defaults. The manual's reference/fields.md describes each field.
type TaskSpec struct {
	ID       string            `json:"id,omitzero"`
	Name     string            `json:"name,omitzero"`
	Labels   map[string]string `json:"labels,omitzero"`
	Schedule Schedule          `json:"schedule"`
	Callback Callback          `json:"callback"`

	Retry        Retry     `json:"retry,omitzero"`
	Flow         string    `json:"flow,omitzero"`
	Overlap      string    `json:"overlap,omitzero"`
	Delivery     string    `json:"delivery,omitzero"`
	OverdueAfter Duration  `json:"overdue_after,omitzero"`
	Retention    *Duration `json:"retention,omitzero"`
	Owner        string    `json:"owner,omitzero"`
	History      Object    `json:"history,omitzero"`
	Misfire      Object    `json:"misfire,omitzero"`
	Needs        Object    `json:"needs,omitzero"`
	Period       Object    `json:"period,omitzero"`

	// readFrom and readRevision identify the task from which GetTask has read this definition.
	readFrom     string
	readRevision string
}

// Callback is the request that xcron sends for each run.
type Callback struct {
	URL string `json:"url"`
	// SignWith names a secret that signs the request, in place of the secret of URL.
	SignWith string `json:"sign_with,omitzero"`
	// Body is sent as JSON.
	Body any `json:"body,omitzero"`
	// Completion makes each run a long job.
	Completion *Completion `json:"completion,omitzero"`
	// Batch lets runs that are due together share a request.
	Batch *Batching `json:"batch,omitzero"`

	Timeout       Duration          `json:"timeout,omitzero"`
	Method        string            `json:"method,omitzero"`
	Headers       map[string]string `json:"headers,omitzero"`
	SecretHeaders []string          `json:"secret_headers,omitzero"`
	BodyText      string            `json:"body_text,omitzero"`
	BodyBytes     []byte            `json:"body_base64,omitzero"`
	ContentType   string            `json:"content_type,omitzero"`
	Template      bool              `json:"template,omitzero"`
	Capture       string            `json:"capture,omitzero"`
	Success       []any             `json:"success,omitzero"`
	SuccessIf     Object            `json:"success_if,omitzero"`
	OnResult      Object            `json:"on_result,omitzero"`

	// Literal sends `template: false`, so that a recurring task's placeholders are sent as text. GetTask does not set
	// it, but a task that is written back stays literal.
	Literal bool `json:"-"`
}

// MarshalJSON implements [json.Marshaler].
func (c Callback) MarshalJSON() ([]byte, error) {
	type fields Callback
	wire := struct {
		fields
		Template *bool `json:"template,omitzero"`
	}{fields: fields(c)}
	if c.Template || c.Literal {
		isOn := !c.Literal
		wire.Template = &isOn
	}

	// The caller's encoder decides whether HTML characters are escaped.
	var buffer bytes.Buffer
	encoder := json.NewEncoder(&buffer)
	encoder.SetEscapeHTML(false)
	err := encoder.Encode(wire)
	return buffer.Bytes(), err
}

// Completion has the limits of a long job.
type Completion struct {
	// Timeout is the longest time that the job may take. Required.
	Timeout Duration `json:"timeout,omitzero"`
	// Heartbeat is how soon xcron notices that the job's process has died. Default: a minute, with a [Receiver].
	Heartbeat Duration `json:"heartbeat,omitzero"`
	// Rerun retries a failed job according to the task's Retry.
	Rerun bool `json:"rerun,omitzero"`
}

// Batching turns batch delivery on.
type Batching struct {
	// Max is the most runs in one request. Default: 1,000.
	Max int `json:"max,omitzero"`
}

// Retry is either a preset, or a policy made of the other fields.
type Retry struct {
	// Preset is "none", "quick", "patient" or "persistent".
	Preset string `json:"-"`

	MaxAttempts  int      `json:"max_attempts,omitzero"`
	InitialDelay Duration `json:"initial_delay,omitzero"`
	Factor       float64  `json:"factor,omitzero"`
	MaxDelay     Duration `json:"max_delay,omitzero"`
	MaxAge       Duration `json:"max_age,omitzero"`
	Jitter       string   `json:"jitter,omitzero"`
	Persistent   bool     `json:"persistent,omitzero"`
}

// retryPolicy is Retry without its JSON methods.
type retryPolicy Retry

// MarshalJSON implements [json.Marshaler].
func (r Retry) MarshalJSON() ([]byte, error) {
	if r.Preset == "" {
		return json.Marshal(retryPolicy(r))
	}
	if r != (Retry{Preset: r.Preset}) {
		return nil, errors.New("set either Retry.Preset or the other fields")
	}
	return json.Marshal(r.Preset)
}

// UnmarshalJSON implements [json.Unmarshaler].
func (r *Retry) UnmarshalJSON(data []byte) error {
	if json.Unmarshal(data, &r.Preset) == nil {
		return nil
	}
	return json.Unmarshal(data, (*retryPolicy)(r))
}

// Task is a stored task with its state.
type Task struct {
	TaskSpec
	Revision int64  `json:"revision"`
	Status   string `json:"status"`
	Health   string `json:"health"`
	// NextDueAt is zero if no run is planned.
	NextDueAt time.Time `json:"next_due_at"`
	// Paused is nil unless the task is paused.
	Paused   Object    `json:"paused"`
	Retrying []Object  `json:"retrying"`
	Running  []Object  `json:"running"`
	Outcomes []Outcome `json:"outcomes"`
}

// Outcome is the result of a finished run.
type Outcome struct {
	RunID    string    `json:"fire_id"`
	DueAt    time.Time `json:"due_at"`
	Verdict  string    `json:"verdict"`
	Reason   string    `json:"reason"`
	Attempts int       `json:"attempts"`
	// Open marks a failure whose work is not done, and which nobody has resolved.
	Open bool `json:"open"`
	// InDoubt marks a failure whose work may have been done.
	InDoubt bool `json:"in_doubt"`
}

// WriteResult identifies the task that a create or a put has stored.
type WriteResult struct {
	ID       string `json:"id"`
	Revision int64  `json:"revision"`
	// Finished is "succeeded", "failed" or "skipped" if the same task already exists and has finished, so that it does
	// not run again. Otherwise it is empty.
	Finished string `json:"finished"`
	// Notes describe effects that the caller may not expect.
	Notes []string `json:"notes"`
}

// DeleteResult says whether a delete came in time.
type DeleteResult struct {
	Deleted bool `json:"deleted"`
	// Fired is "no" if the callback was never sent.
	Fired string `json:"fired"`
}

// BatchItem is either a task to create, or the id of a task to delete.
type BatchItem struct {
	Create *TaskSpec
	Delete string
}

// MarshalJSON implements [json.Marshaler].
func (item BatchItem) MarshalJSON() ([]byte, error) {
	if (item.Create == nil) == (item.Delete == "") {
		return nil, errors.New("set either BatchItem.Create or BatchItem.Delete")
	}
	if item.Create != nil {
		return encodeJSON(item.Create)
	}
	return encodeJSON(Object{"delete": item.Delete})
}

// BatchResult is the result of one [BatchItem].
type BatchResult struct {
	WriteResult
	DeleteResult
	// Err is nil if the item was applied.
	Err error `json:"-"`
}
