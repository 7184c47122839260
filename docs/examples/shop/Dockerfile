# In this directory, run: cp "$(../../../scripts/wheel)" . && docker build --tag shop .
FROM python:3.15-slim

COPY dbaccessor-*.whl /tmp/
RUN pip install --no-cache-dir /tmp/dbaccessor-*.whl alembic fastapi "sqlalchemy[asyncio]" uvicorn \
    && install -d -o 10001 -g 10001 /var/lib/shop

WORKDIR /srv/shop
COPY alembic.ini shop.py ./
COPY migrations migrations

USER 10001:10001
# Used by the `dbaccessor` command. The member creates this private directory inside the volume.
ENV DBACCESSOR_DIRECTORY=/var/lib/shop/member
CMD ["uvicorn", "--host", "0.0.0.0", "shop:app"]
