# Three instances of the shop, each of which starts its own member when it connects.
#
#   python -m dbaccessor.authority found secret
#   export SHOP_AUTHORITY="$(cat secret/authority.json)"
#   docker compose up --wait
#   docker compose exec shop-0 alembic upgrade head
name: shop

x-shop: &shop
  build: .
  restart: unless-stopped
  stop_grace_period: 90s  # Gives a leader time to finish open transactions and transfer leadership.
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
    environment: SHOP_AUTHORITY  # A file-based secret would keep its host owner, so the shop couldn't read it.
