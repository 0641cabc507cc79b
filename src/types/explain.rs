//! Explanations and previews of schedules.
