# The image ringwise/dht:redis, which replaces the image of Redis or Valkey. It has a file of its own, because the legacy builder runs
# every earlier stage, and so would need this base for other images too.
ARG DEBIAN=debian:stable-slim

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
COPY program /usr/local/bin/
ENV RINGWISE_REDIS_IMAGE=1
VOLUME /data
WORKDIR /data
EXPOSE 6379
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["redis-server"]
