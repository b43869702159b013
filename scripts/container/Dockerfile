# One image for each program. scripts/image prepares the program and the few libraries that it is linked with.
ARG PYTHON=python:3-slim

FROM scratch AS program
COPY libraries program /

# The demo replica, which `balancer serve --driver docker` starts unless another image is named.
FROM program AS replica
ENV RINGWISE_LISTEN=0.0.0.0
EXPOSE 5000
ENTRYPOINT ["/balancer"]
CMD ["replica"]

# The balancer. By default, its admin port is reachable only within the container. Access to the traffic port depends on
# how it is published.
FROM program AS balancer
ENV RINGWISE_LISTEN=0.0.0.0 RINGWISE_INSECURE_OPEN=true
EXPOSE 5000
ENTRYPOINT ["/balancer"]
CMD ["serve"]

# The other images need RINGWISE_AUTH_FILE. To allow access without authentication, set RINGWISE_INSECURE_OPEN=true instead.
# Clients connect to one port of the container, so the per-core ports are disabled.
FROM program AS dht
ENV RINGWISE_LISTEN=0.0.0.0 RINGWISE_DATA=/data RINGWISE_CLUSTER_ENABLED=no
VOLUME /data
EXPOSE 6379 9121
ENTRYPOINT ["/dht"]
CMD ["serve"]

FROM program AS waves
ENV RINGWISE_LISTEN=0.0.0.0
EXPOSE 7999
ENTRYPOINT ["/waves"]
CMD ["up"]

FROM program AS loadgen
ENTRYPOINT ["/loadgen"]

# The images that run users' code have Python and its C library.
FROM $PYTHON AS python
RUN python3 -c 'import cloudpickle' 2>/dev/null || pip install --no-cache-dir cloudpickle
COPY program /
ENV RINGWISE_LISTEN=0.0.0.0 RINGWISE_DATA=/data
VOLUME /data

FROM python AS faas
EXPOSE 8000
ENTRYPOINT ["/faas"]
CMD ["serve"]

FROM python AS scheduler
EXPOSE 3001
ENTRYPOINT ["/scheduler"]
CMD ["start"]
