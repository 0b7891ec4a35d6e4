# From the root of the checkout: docker build --file deploy/Dockerfile --tag rafka .
# The first stage has a C compiler, for the compiled build. --build-arg COMPILE=0 gives the pure build.
# So does a compilation that fails, unless COMPILE is 1.
FROM python:3.14 AS build
COPY pyproject.toml README.md LICENSE requirements.lock /source/
COPY tools /source/tools/
COPY rafka /source/rafka/
ARG EXTRAS=web
ARG COMPILE=
RUN python -m venv /builder && /builder/bin/pip install --constraint /source/requirements.lock uv
RUN python -m venv /opt/rafka
RUN RAFKA_COMPILE="$COMPILE" /builder/bin/python /source/tools/build_image.py --into /opt/rafka --extra "$EXTRAS"

FROM python:3.14-slim
COPY --from=build /opt/rafka /opt/rafka
COPY deploy/image.properties /etc/rafka/
# OpenShift runs a container as an arbitrary user in the group 0.
RUN install -d -o 10001 -g 0 -m 775 /var/lib/rafka
USER 10001:10001
ENV PATH=/opt/rafka/bin:$PATH
VOLUME /var/lib/rafka
EXPOSE 9092 9644
ENTRYPOINT ["rafka"]
CMD ["run", "--config", "/etc/rafka/image.properties", "--config", "env:"]
