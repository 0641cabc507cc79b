// @ts-check
// Tells the node the browser's time zone, in which it writes the times of every page.

const COOKIE = "xcron_zone";
const YEAR_SECS = 365 * 24 * 60 * 60;
const zone = Intl.DateTimeFormat().resolvedOptions().timeZone;

/** @returns {boolean} */
const isKnown = () => document.cookie.split("; ").includes(`${COOKIE}=${zone}`);

if (!isKnown()) {
  document.cookie = `${COOKIE}=${zone}; path=/; max-age=${YEAR_SECS}; samesite=lax`;
  // The result of a form names no zone, because a reload would send the form again.
  const shown = document.body.dataset.browserZone;
  if (isKnown() && shown && shown !== zone) location.reload();
}
