# The image of a node: the three static programs, bash, and BusyBox for `sh` and the usual
# utilities. scripts/release makes its files, and has the same image without Docker.
#
#   docker build -t tenure .
#
# The libraries are Debian 13's. BASE is an image of Debian 12 or 13, and gives only the compiler.
# CMake comes from PyPI.
#
# Runs as user and group 1000, or as any user in group 0, with a read-only root and without any
# capability; /var/lib/tenure is the data, /run/tenure the socket, and /run/tenure-join a place for
# a join token or a bootstrap secret. docker-compose.yml shows three of them, and
# deploy/image/tenure-dev starts one for development.
ARG BASE=debian:trixie-slim

FROM ${BASE} AS build
COPY scripts/setup /src/scripts/setup
COPY scripts/requirements/cmake.txt /src/scripts/requirements/cmake.txt
RUN /src/scripts/setup --portable "$(dpkg --print-architecture)"
COPY . /src
RUN /src/scripts/release --arch "$(dpkg --print-architecture)" \
 && mkdir /out && tar -x -f /src/build/portable-*/layer.tar -C /out

FROM scratch
COPY --from=build /out /
USER 1000:1000
VOLUME ["/var/lib/tenure", "/run/tenure"]
EXPOSE 7420/tcp 7420/udp 7421/tcp 7422/tcp
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=2s --timeout=3s --start-period=10s --retries=5 \
    CMD ["tenure", "--deadline", "2s", "status", "--ready"]
ENTRYPOINT ["tenured"]
