# Builds the images from source, on amd64 or arm64, with BuildKit or buildah:
#
#   docker build --target dht --tag ringwise-dht .
#
# The targets are dht, redis, balancer, replica, faas, scheduler, waves and loadgen.
#
# scripts/image uses the same stages for programs that are already built. It keeps a target and the stages in its chain of FROM lines,
# and copies /out from its context instead of from build-PROGRAM.

# The C library of RUST must not be newer than those of PYTHON and DEBIAN, with which some programs run.
ARG RUST=docker.io/library/rust:1.100-slim-bookworm
ARG PYTHON=docker.io/library/python:3-slim
ARG DEBIAN=docker.io/library/debian:stable-slim

# ---- the programs

FROM $RUST AS source
WORKDIR /source
COPY . .
ARG PROFILE=dist
# The commit that `--version` prints.
ARG RINGWISE_COMMIT=
ENV PROFILE=$PROFILE RINGWISE_COMMIT=$RINGWISE_COMMIT

FROM source AS build-dht
RUN --mount=type=cache,target=/usr/local/cargo/registry,sharing=locked --mount=type=cache,target=/cache,sharing=locked \
    scripts/container/build dht

FROM source AS build-balancer
RUN --mount=type=cache,target=/usr/local/cargo/registry,sharing=locked --mount=type=cache,target=/cache,sharing=locked \
    scripts/container/build balancer

FROM source AS build-faas
RUN --mount=type=cache,target=/usr/local/cargo/registry,sharing=locked --mount=type=cache,target=/cache,sharing=locked \
    scripts/container/build faas

FROM source AS build-scheduler
RUN --mount=type=cache,target=/usr/local/cargo/registry,sharing=locked --mount=type=cache,target=/cache,sharing=locked \
    scripts/container/build scheduler

FROM source AS build-waves
RUN --mount=type=cache,target=/usr/local/cargo/registry,sharing=locked --mount=type=cache,target=/cache,sharing=locked \
    scripts/container/build waves

FROM source AS build-loadgen
RUN --mount=type=cache,target=/usr/local/cargo/registry,sharing=locked --mount=type=cache,target=/cache,sharing=locked \
    scripts/container/build loadgen

# ---- the images

FROM scratch AS with-balancer
COPY --from=build-balancer /out/system /out/program /
COPY --from=build-balancer /out/licences /usr/share/doc/ringwise-balancer

# The demo replica, which `balancer serve --driver docker` starts unless another image is named.
FROM with-balancer AS replica
ENV RINGWISE_LISTEN=0.0.0.0
EXPOSE 5000
ENTRYPOINT ["/balancer"]
CMD ["replica"]

# The balancer. By default, its admin port is reachable only within the container. Access to the traffic port depends on
# how it is published.
FROM with-balancer AS balancer
ENV RINGWISE_LISTEN=0.0.0.0 RINGWISE_INSECURE_OPEN=true
# The state is in the subdirectory `balancer`. A volume at that path would hide one that the user mounts here.
VOLUME /var/lib/ringwise
EXPOSE 5000
ENTRYPOINT ["/balancer"]
CMD ["serve"]

FROM scratch AS loadgen
COPY --from=build-loadgen /out/system /out/program /
COPY --from=build-loadgen /out/licences /usr/share/doc/ringwise-loadgen
ENTRYPOINT ["/loadgen"]

# The image ringwise/dht:redis, which replaces the image of Redis or Valkey.
FROM $DEBIAN AS redis
# User 999 owns the volumes of both images. The user must exist before redis-tools would create it with another ID.
# Any user may write to a new volume, so that `user:` works.
RUN for name in redis valkey; do \
        echo "$name:x:999:999::/data:/usr/sbin/nologin" >>/etc/passwd && echo "$name:x:999:" >>/etc/group; \
    done && install -d -o redis -g redis -m 1777 /data
RUN command -v redis-cli || { \
        apt-get update && apt-get install --yes --no-install-recommends redis-tools && rm -rf /var/lib/apt/lists/*; \
    }
# Like Alpine's shell, and unlike Debian's dash, bash replaces itself with the command of `sh -c`. The server then receives SIGTERM.
RUN ln -sf bash /bin/sh && for name in redis valkey; do \
        ln -s dht /usr/local/bin/$name-server && ln -s /usr/bin/redis-cli /usr/local/bin/$name-cli; \
    done
COPY --from=build-dht /out/program /out/redis /usr/local/bin/
COPY --from=build-dht /out/licences /usr/share/doc/ringwise-dht
# The program reads this file only if the base has no bundle of its own.
COPY --from=build-dht /out/system/etc/ssl/certs/ca-certificates.crt /etc/ssl/cert.pem
ENV RINGWISE_REDIS_IMAGE=1
VOLUME /data
WORKDIR /data
EXPOSE 6379
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["redis-server"]

# The remaining images need RINGWISE_AUTH_FILE. To allow access without authentication, set RINGWISE_INSECURE_OPEN=true instead.
FROM scratch AS waves
COPY --from=build-waves /out/system /out/program /
COPY --from=build-waves /out/licences /usr/share/doc/ringwise-waves
ENV RINGWISE_LISTEN=0.0.0.0
EXPOSE 7999
ENTRYPOINT ["/waves"]
CMD ["up"]

# The images that run users' code have Python, and the C library and root certificates of that base.
FROM $PYTHON AS with-python
RUN python3 -c 'import cloudpickle' 2>/dev/null || pip install --no-cache-dir cloudpickle
ENV RINGWISE_LISTEN=0.0.0.0 RINGWISE_DATA=/data
VOLUME /data

FROM with-python AS faas
COPY --from=build-faas /out/program /
COPY --from=build-faas /out/licences /usr/share/doc/ringwise-faas
EXPOSE 8000
ENTRYPOINT ["/faas"]
CMD ["serve"]

FROM with-python AS scheduler
COPY --from=build-scheduler /out/program /
COPY --from=build-scheduler /out/licences /usr/share/doc/ringwise-scheduler
EXPOSE 3001
ENTRYPOINT ["/scheduler"]
CMD ["start"]

# The default target.
FROM scratch AS dht
COPY --from=build-dht /out/system /out/program /
COPY --from=build-dht /out/licences /usr/share/doc/ringwise-dht
ENV RINGWISE_LISTEN=0.0.0.0 RINGWISE_DATA=/data
VOLUME /data
EXPOSE 6379 9121
ENTRYPOINT ["/dht"]
CMD ["serve"]
