# 'saru init' asks for the drop-in by a comment in a converted saru.toml. As with a push, an existing
# drop-in stays, so an empty one keeps the sandbox. The script reads its input first, because Ansible
# fails a task that ends before the input is written.
- name: Lift the sandbox for converted scripts
  ansible.builtin.shell:
    cmd: |
      set -e
      drop_in=$(cat)
      grep -q '^# The programs below ran outside a sandbox, so .saru init. installs' /etc/saru/saru.toml || exit 0
      grep -Eq '^\[(\[track\]|share\.notify|share\.override\.notify)\]' /etc/saru/saru.toml || exit 0
      [ ! -e {{ saru_drop_in }} ] || [ -e {{ saru_backup }}/unsandboxed ] || exit 0
      touch {{ saru_backup }}/unsandboxed
      printf '%s\n' "$drop_in" >{{ saru_backup }}/drop-in
      grep -Eq '^#?resources *=' /etc/saru/saru.toml ||
        printf '%s\n' '# As under keepalived, other users cannot read the files that scripts create.' UMask=0077 >>{{ saru_backup }}/drop-in
      install -D -m 644 {{ saru_backup }}/drop-in {{ saru_drop_in }}
      systemctl daemon-reload
      echo lifted
    stdin: "{{ lookup('ansible.builtin.file', 'saru-notify.conf') }}"
  register: saru_sandbox
  changed_when: saru_sandbox.stdout | default('') != ''
