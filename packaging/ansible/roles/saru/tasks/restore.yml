# The new files may keep this director from hearing the others, so each is asked itself.
- name: Ask the directors which of them can serve
  ansible.builtin.command: saru status --json
  delegate_to: "{{ item }}"
  loop: "{{ saru_directors }}"
  register: saru_all
  changed_when: false
  failed_when: false
  ignore_unreachable: true
  no_log: true

- name: Put the old files back
  ansible.builtin.shell: |
    set -e
    cd {{ saru_backup }}
    for daemon in {{ saru_daemons | join(' ') }}; do
      if [ -e $daemon.toml ]; then
        cp -a $daemon.toml /etc/saru/
      else
        rm -f /etc/saru/$daemon.toml
      fi
    done
    if [ -e unsandboxed ]; then
      rm -f {{ saru_drop_in }}
      systemctl daemon-reload
    fi
    result=0
    if [ -e restarted ] && [ -s status.json ] && {{ 'true' if saru_serves_alone | trim else 'false' }}; then
      saru reload || true
      echo "it has its old files again, but is the last director that serves; when another runs, run the play with saru_restart=true" >&2
      result=1
    elif [ -e restarted ]; then
      saru drain --wait {{ saru_drain_wait }} || true
      if [ -s status.json ]; then
        systemctl restart saru.target
      else
        systemctl stop saru.target
      fi
    elif [ -s status.json ]; then
      saru reload || result=$?
      if [ -e drained ]; then
        saru undrain
      fi
    fi
    rm -r {{ saru_backup }}
    exit $result

- name: Stop the play
  ansible.builtin.fail:
    msg: >-
      The change has failed on {{ inventory_hostname }}, which has its old files again.
      {{ saru_harm.split() | join(' ') if saru_after.stdout is defined else 'The reason is above.' }}
