package xcron

import (
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"time"
)

// Duration is a [time.Duration] in the API's form. A plain time.Duration would be sent as a number, which is refused.
type Duration time.Duration

// milliseconds rounds up, because a task must never be early.
func (d Duration) milliseconds() int64 {
	whole := time.Duration(d).Milliseconds()
	if time.Duration(d)%time.Millisecond > 0 {
		return whole + 1
	}
	return whole
}

func (d Duration) String() string {
	return time.Duration(d).String()
}

// MarshalText implements [encoding.TextMarshaler].
func (d Duration) MarshalText() ([]byte, error) {
	return fmt.Appendf(nil, "%dms", d.milliseconds()), nil
}

// UnmarshalText accepts Go's units, and days as in "1d12h".
func (d *Duration) UnmarshalText(text []byte) error {
	inGoUnits := string(text)
	if count, rest, hasDays := strings.Cut(inGoUnits, "d"); hasDays {
		days, err := strconv.ParseUint(count, 10, 32)
		if err != nil {
			return fmt.Errorf("%q is not a duration", text)
		}
		inGoUnits = fmt.Sprintf("%dh%s", days*24, rest)
	}

	parsed, err := time.ParseDuration(inGoUnits)
	*d = Duration(parsed)
	return err
}

// Schedule says when a task is due. Start from [After], [At], [Cron], [Every], [EveryLocal] or [FixedDelay].
// Times are strings, because the API also accepts local times in Timezone.
type Schedule struct {
	After      *Duration `json:"after,omitzero"`
	At         string    `json:"at,omitzero"`
	Cron       string    `json:"cron,omitzero"`
	Every      Duration  `json:"every,omitzero"`
	FixedDelay bool      `json:"fixed_delay,omitzero"`
	Manual     bool      `json:"manual,omitzero"`
	Any        []Object  `json:"any,omitzero"`

	Timezone string   `json:"timezone,omitzero"`
	Dialect  string   `json:"dialect,omitzero"`
	Anchor   string   `json:"anchor,omitzero"`
	StartAt  string   `json:"start_at,omitzero"`
	EndAt    string   `json:"end_at,omitzero"`
	MaxRuns  int64    `json:"max_runs,omitzero"`
	Jitter   Duration `json:"jitter,omitzero"`
	Calendar Object   `json:"calendar,omitzero"`
	Exclude  []Object `json:"exclude,omitzero"`

	// EveryLocal is an interval of days, weeks or months, such as "2w" or "3mo", that keeps the local time of StartAt.
	// It takes the place of Every. A task that is read has it only for months, and has its days in Every.
	EveryLocal string `json:"-"`
	// readDays is the value of Every that was read as calendar days, and is written back as such.
	readDays Duration
}

// plainSchedule has the fields of a [Schedule] without its methods.
type plainSchedule Schedule

// wireSchedule is a [Schedule] with its interval as text.
type wireSchedule struct {
	plainSchedule
	Every string `json:"every,omitzero"`
}

// MarshalJSON implements [json.Marshaler].
func (s Schedule) MarshalJSON() ([]byte, error) {
	wire := wireSchedule{plainSchedule: plainSchedule(s)}
	switch {
	case s.EveryLocal != "":
		wire.Every = s.EveryLocal
	case s.Every != 0 && s.Every == s.readDays:
		wire.Every = fmt.Sprintf("%dd", time.Duration(s.Every)/(24*time.Hour))
	case s.Every != 0:
		wire.Every = fmt.Sprintf("%dms", s.Every.milliseconds())
	}
	return json.Marshal(wire)
}

// UnmarshalJSON implements [json.Unmarshaler].
func (s *Schedule) UnmarshalJSON(data []byte) error {
	var wire wireSchedule
	if err := json.Unmarshal(data, &wire); err != nil {
		return err
	}
	*s = Schedule(wire.plainSchedule)

	if wire.Every == "" || strings.HasSuffix(wire.Every, "mo") {
		s.EveryLocal = wire.Every
		return nil
	}
	err := s.Every.UnmarshalText([]byte(wire.Every))
	if s.Timezone != "" && strings.HasSuffix(wire.Every, "d") {
		s.readDays = s.Every
	}
	return err
}

// After is due once, after a delay on the node's clock. A negative delay counts as zero.
func After(delay time.Duration) Schedule {
	after := Duration(max(delay, 0))
	return Schedule{After: &after}
}

// At is due once, at an instant that is rounded up to a millisecond.
func At(instant time.Time) Schedule {
	rounded := instant.Add(time.Millisecond - 1).Truncate(time.Millisecond)
	return Schedule{At: rounded.UTC().Format(time.RFC3339Nano)}
}

// Cron follows a cron expression in a time zone such as "Asia/Shanghai".
func Cron(expression, timezone string) Schedule {
	return Schedule{Cron: expression, Timezone: timezone}
}

// Every is due at a fixed rate, however long the runs take.
func Every(interval time.Duration) Schedule {
	return Schedule{Every: Duration(interval)}
}

// EveryLocal is due every so many days, weeks or months, such as "2w" or "3mo", at the local time of its start, such
// as "2100-01-08 09:00".
func EveryLocal(interval, start, timezone string) Schedule {
	return Schedule{EveryLocal: interval, StartAt: start, Timezone: timezone}
}

// FixedDelay waits for the delay between the end of one run and the start of the next.
func FixedDelay(delay time.Duration) Schedule {
	return Schedule{Every: Duration(delay), FixedDelay: true}
}
