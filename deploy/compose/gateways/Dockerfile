# The image of a gateway: Python, Tenure's two wheels, and the application.
ARG BASE=python:3.13-slim
FROM ${BASE}

COPY *.whl /wheels/
RUN pip install --no-cache-dir /wheels/tenure-*.whl /wheels/tenure_bin-*"$(uname -m)".whl \
 && useradd --uid 1000 gateway \
 && install -d -o gateway -m 700 /var/lib/tenure /run/tenure /etc/tenure /sandboxes
WORKDIR /app
COPY --chown=gateway *.py ./
USER gateway
