ARG BASE=python:3.15-slim
ARG DOCKER_CLI=docker:28-cli
FROM ${DOCKER_CLI} AS cli

# The image of a sandbox.
FROM ${BASE} AS sandbox
COPY --chown=65534 sandbox.py /
USER 65534
CMD ["sleep", "infinity"]

# The image of a gateway. Only DockerBackend needs the docker command.
FROM ${BASE}
COPY *.whl /wheels/
COPY --from=cli /usr/local/bin/docker /usr/local/bin/
RUN pip install --no-cache-dir /wheels/tenure-*.whl /wheels/tenure_bin-*"$(uname -m)".whl \
        "uvicorn>=0.30" starlette httpx \
 && useradd --uid 1000 gateway \
 && install -d -o gateway -m 700 /var/lib/tenure /run/tenure /etc/tenure
WORKDIR /app
USER 1000
COPY --chown=gateway app.py ./
