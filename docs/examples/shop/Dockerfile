# In this folder: cp "$(../../../scripts/wheel)" . && docker build --tag shop .
FROM python:3.13-slim

COPY dbaccessor-*.whl /tmp/
RUN pip install --no-cache-dir /tmp/dbaccessor-*.whl alembic fastapi "sqlalchemy[asyncio]" uvicorn \
    && install -d -o 10001 -g 10001 /var/lib/shop

WORKDIR /srv/shop
COPY alembic.ini shop.py ./
COPY migrations migrations

USER 10001:10001
# For the command `dbaccessor`. The member makes this folder inside the volume, and keeps it private.
ENV DBACCESSOR_DIRECTORY=/var/lib/shop/member
CMD ["uvicorn", "--host", "0.0.0.0", "shop:app"]
