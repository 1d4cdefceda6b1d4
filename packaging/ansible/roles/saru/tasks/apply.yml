- name: Read the old status
  ansible.builtin.command: cat {{ saru_backup }}/status.json
  register: saru_before
  changed_when: false

- name: Ask the other directors, if this one was stopped
  ansible.builtin.command: saru status --json
  delegate_to: "{{ item }}"
  loop: "{{ saru_directors | difference([inventory_hostname]) }}"
  register: saru_others
  changed_when: false
  failed_when: false
  ignore_unreachable: true
  when: saru_before.stdout == ''

- name: Reload
  ansible.builtin.command: saru reload --json
  register: saru_reload
  # An outdated daemon may not know the new keys, and only a restart leaves the sandbox.
  when:
    - saru_todo.stdout_lines | intersect(['stopped', 'outdated']) | length == 0
    - saru_sandbox is not changed and not saru_restart | bool

- name: Start or restart
  when: saru_reload is skipped or saru_reload.stdout | from_json | selectattr('needs_restart', 'defined') | list | length > 0
  block:
    - name: Check the files against this machine, and see whether it is drained
      ansible.builtin.shell: |
        saru check >&2
        [ $? != 2 ] || exit 2
        saru status --json || true
      register: saru_current
      changed_when: false
    - name: Move the clients away, which fails if no other director is ready, and restart
      vars:
        saru_status: "{{ saru_current.stdout | default('{}', true) | from_json }}"
        saru_states: "{{ saru_status.shares | default([]) | map(attribute='state') | list }}"
      ansible.builtin.shell: |
        set -e
        {% if 'draining' in saru_states %}
        if [ ! -e {{ saru_backup }}/drained ]; then
          echo "a restart would end the drain; undrain this director, or leave it out with --limit" >&2
          exit 1
        fi
        {% endif %}
        {% if saru_status and saru_status.quorum.policy == 'majority' and saru_status.quorum.have == saru_status.quorum.need and saru_status.verdict.missing %}
        echo "a restart would end the majority; first start the missing node" >&2
        exit 1
        {% endif %}
        {# A degraded director has the clients too, if no better one runs. #}
        {% if saru_states | intersect(['ready', 'degraded', 'draining']) and saru_status.role == 'director' and saru_status.verdict.expected > 1 %}
        touch {{ saru_backup }}/drained
        saru drain --wait {{ saru_drain_wait }}
        {% endif %}
        touch {{ saru_backup }}/restarted
        systemctl restart saru.target
        rm -f {{ saru_backup }}/drained

- name: End the drain of an interrupted run
  ansible.builtin.shell:
    cmd: saru undrain && rm {{ saru_backup }}/drained
    removes: "{{ saru_backup }}/drained"
  when: "'interrupted' in saru_todo.stdout_lines"

- name: Let trackers and health checks run
  ansible.builtin.wait_for:
    timeout: "{{ saru_settle_seconds }}"

- name: Wait until the director is no worse off than before
  ansible.builtin.command: saru status --json
  register: saru_after
  until: saru_harm | trim == ''
  retries: "{{ saru_retries }}"
  delay: 2
  changed_when: false
  # The status is long. restore.yml prints the harm.
  no_log: true
