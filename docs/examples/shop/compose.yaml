# Three copies of the shop. In each, `connect` starts the member.
#
#   python -m dbaccessor.authority found secret
#   export SHOP_AUTHORITY="$(cat secret/authority.json)"
#   docker compose up --wait
#   docker compose exec shop-0 alembic upgrade head
name: shop

x-shop: &shop
  build: .
  restart: unless-stopped
  stop_grace_period: 90s  # A leader waits for an open transaction, and then transfers leadership.
  secrets:
    - {source: authority, uid: "10001", mode: 0400}
  healthcheck:
    test: [CMD, dbaccessor, ready]
    interval: 10s
    start_period: 60s

services:
  shop-0:
    <<: *shop
    environment:
      DATABASE_URL: dbaccessor:///main?address=shop-0&members=shop-0,shop-1,shop-2&directory=/var/lib/shop/member&listen=0.0.0.0&secret=/run/secrets/authority
    ports: ["127.0.0.1:8000:8000"]
    volumes: ["shop-0:/var/lib/shop"]
  shop-1:
    <<: *shop
    environment:
      DATABASE_URL: dbaccessor:///main?address=shop-1&members=shop-0,shop-1,shop-2&directory=/var/lib/shop/member&listen=0.0.0.0&secret=/run/secrets/authority
    ports: ["127.0.0.1:8001:8000"]
    volumes: ["shop-1:/var/lib/shop"]
  shop-2:
    <<: *shop
    environment:
      DATABASE_URL: dbaccessor:///main?address=shop-2&members=shop-0,shop-1,shop-2&directory=/var/lib/shop/member&listen=0.0.0.0&secret=/run/secrets/authority
    ports: ["127.0.0.1:8002:8000"]
    volumes: ["shop-2:/var/lib/shop"]

volumes: {shop-0: {}, shop-1: {}, shop-2: {}}

secrets:
  authority:
    environment: SHOP_AUTHORITY  # A secret from a file would keep its owner, and the shop could not read it.
