name: collector
type: charm
summary: Stands where Prometheus or an agent of COS would.
description: Shows what the controllers tell it about their metrics.
requires:
  metrics-endpoint:
    interface: prometheus_scrape
  cos-agent:
    interface: cos_agent
actions:
  show-received:
    description: Show the keys of all databags of the other side.
