# One director. containers.md explains each setting.
# Without IPVS, delete the services checkd and syncd, and saru's depends_on.

x-common: &common
  image: localhost/saru:latest
  network_mode: host
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  # SELinux denies a confined container the host's folders, and /proc/sys/net cannot be relabelled.
  security_opt: [no-new-privileges, label=disable]
  restart: always
  stop_grace_period: 30s
  volumes:
    - /etc/saru:/etc/saru:ro
    - /run/saru:/run/saru
    - saru-state:/var/lib/saru
    - /proc/sys/net:/host/proc/sys/net

services:
  checkd:
    <<: *common
    command: [checkd, run]
    # A check or an alert with a user also needs SETUID, SETGID and KILL, and an /etc/passwd with that user.
    cap_add: [NET_ADMIN, NET_RAW]

  syncd:
    <<: *common
    command: [syncd, run]
    depends_on: [checkd]
    pid: host
    cap_add: [NET_ADMIN, SYS_ADMIN, SYSLOG]
    devices: ["/dev/net/tun:/dev/net/tun"]

  saru:
    <<: *common
    command: [saru, run]
    depends_on: [syncd]
    pid: host
    cap_add: [NET_ADMIN, NET_RAW, NET_BIND_SERVICE, BPF, SYS_NICE, IPC_LOCK]
    # The seccomp profile of older runtimes, such as podman 4.3, refuses bpf(2) despite CAP_BPF.
    security_opt: &allow-bpf [no-new-privileges, label=disable, seccomp=unconfined]
    healthcheck:
      # Not 'saru health', which fails on the last good director when the others are gone.
      test: [CMD, saru, status, --socket, /run/saru/saru.sock]
      interval: 10s

  # docker compose run --rm init --address ...
  init:
    <<: *common
    profiles: [setup]
    entrypoint: [saru, init]
    restart: "no"
    cap_add: [NET_ADMIN, NET_RAW, NET_BIND_SERVICE, BPF]
    security_opt: *allow-bpf
    volumes:
      - /etc/saru:/etc/saru
      - /run/saru:/run/saru

volumes:
  saru-state:
