tasks:
  - id: clearing
    schedule: {cron: 0 1 * * *, timezone: Asia/Shanghai}
    period: {unit: day}
    callback:
      url: ${APP_URL}/xcron/clearing
      completion: {timeout: 2h, rerun: true}
