// Every page, and each state that needs a click or other data. A state has a path, and perhaps what is done there.

const click = (selector, then) => async (page) => {
  await page.locator(selector).first().click();
  await page.locator(then).first().waitFor();
};
const wait = (selector) => (page) => page.locator(selector).first().waitFor();

async function editCron(page) {
  await page.fill("[name=cron]", "0 3 * * *");
  await click("#compare", "#review")(page);
}

async function clickDays(page) {
  await page.click(`[value="${new Date().getFullYear() + 1}-03-15"]`);
  await click("[value=compare]", "#review")(page);
}

async function reviewBulk(page) {
  await page.click(".fold summary");
  await click(".fold button", ".narrow")(page);
}

export const STATES = {
  overview: ["/", wait("#day svg")],
  "overview-empty": ["/?namespace=empty", wait("#day svg")],
  forecast: ["/forecast"],
  "forecast-minute": ["/forecast", click("#minutes a", "#total")],
  schedules: ["/schedules"],
  "schedules-empty": ["/schedules?namespace=empty"],
  "pause-dialog": ["/schedules", click("[value^=pause]", "dialog[open]")],
  bulk: ["/schedules", reviewBulk],
  selected: ["/schedules", click("#select-tasks", "#selection")],
  selection: ["/selection?action=pause&selected=rates&selected=search-index"],
  timers: ["/timers"],
  "zone-menu": ["/timers", click(".menu.end summary", "[name=zone]")],
  tasks: ["/tasks?label=team%3Dpayments"],
  "tasks-error": ["/tasks?label=team"],
  search: ["/search?q=clear"],
  runs: ["/runs?last=1h"],
  failed: ["/failed"],
  "retry-all": ["/retry"],
  "run-failed": ["/failed", click(".summary a", "#said")],
  "run-job": ["/", click("#running a.quiet", "#said")],
  task: [`/tasks/clearing?day=${new Date().getFullYear() + 1}-10-01`],
  "task-failing": ["/tasks/stock-sync"],
  "task-poller": ["/tasks/payment-events"],
  "task-periods": ["/tasks/bank-b", wait("#unclosed")],
  "task-waiting": ["/tasks/card-clearing", wait("#unclosed")],
  "task-missing": ["/tasks/none"],
  "delete-page": ["/confirm?what=delete+rates"],
  new: ["/new?kind=cron&value=0+1+*+*+*&timezone=Asia/Shanghai"],
  "edit-review": ["/tasks/clearing/edit", editCron],
  "edit-test-call": ["/tasks/stock-sync/edit", click("[value=test]", "#tested")],
  "edit-json": ["/tasks/rates/edit?as=json"],
  calendars: ["/calendars"],
  "calendar-review": [`/calendars/bank?year=${new Date().getFullYear() + 1}`, clickDays],
  alerts: ["/alerts", click("[name=test]", "#tested")],
  "alerts-empty": ["/alerts?namespace=empty"],
  "first-rule": ["/alerts/rule?namespace=empty"],
  "alert-me": ["/alerts/rule?name=rates&tasks=rates"],
  channel: ["/alerts/channel?edit=on-call"],
  targets: ["/flows"],
  target: ["/tasks/stock-sync", click("[href^='/flows/target']", "#errors")],
  move: ["/flows/move"],
  cluster: ["/cluster"],
  namespaces: ["/namespaces"],
  tokens: ["/tokens"],
  audit: ["/audit"],
  login: ["/login"],
  api: ["/docs"],
  "api-tasks": ["/docs/tasks", click("[value=python]", "[data-sdk=python]")],
  problem: ["/problems/firing"],
};
