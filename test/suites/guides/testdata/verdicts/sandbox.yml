- name: Install the drop-in, keep the operator's own, and take it back after a failure
  hosts: localhost
  gather_facts: false
  vars:
    request: "# The programs below ran outside a sandbox, so 'saru init' installs the drop-in saru-notify.conf."
  tasks:
    - ansible.builtin.shell: |
        printf '#!/bin/sh\necho $1 >>/run/commands\n' >/usr/bin/systemctl
        chmod +x /usr/bin/systemctl
        mkdir -p {{ saru_backup }}
        echo '[[track]]' >/etc/saru/saru.toml
    # This is more than a pipe holds, so a task that ends without reading it always fails.
    - ansible.builtin.shell: seq -f '# %060g' 2000 >>{{ playbook_dir }}/roles/saru/files/saru-notify.conf
    - ansible.builtin.import_role: {name: saru, tasks_from: sandbox}
    - ansible.builtin.assert: {that: saru_sandbox is not changed}

    - ansible.builtin.shell: echo "{{ request }}" >>/etc/saru/saru.toml; cp /etc/saru/saru.toml {{ saru_backup }}
    - ansible.builtin.import_role: {name: saru, tasks_from: sandbox}
    - ansible.builtin.assert: {that: saru_sandbox is changed}
    - ansible.builtin.shell: head -n -2 {{ saru_drop_in }} | cmp {{ playbook_dir }}/roles/saru/files/saru-notify.conf && grep daemon-reload /run/commands
    - ansible.builtin.shell: tail -n 1 {{ saru_drop_in }} | grep -x UMask=0077

    - ansible.builtin.import_role: {name: saru, tasks_from: restore}
      ignore_errors: true
    - ansible.builtin.shell: test ! -e {{ saru_drop_in }} && touch {{ saru_drop_in }} && mkdir {{ saru_backup }}
    - ansible.builtin.import_role: {name: saru, tasks_from: sandbox}
    - ansible.builtin.assert: {that: saru_sandbox is not changed}
