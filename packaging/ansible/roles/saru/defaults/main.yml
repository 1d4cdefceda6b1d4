# The Debian package, on the machine that runs Ansible. With "" the role installs none.
saru_package: "{{ playbook_dir }}/saru.deb"

# The folder with a template NAME.toml for each daemon, and with cluster.key, which ansible-vault may encrypt.
saru_files: "{{ playbook_dir }}/files"
saru_daemons: [saru, syncd, checkd]

# All hosts of the cluster, also those that --limit leaves out.
saru_directors: "{{ groups.directors | default(ansible_play_hosts_all) }}"

# How long a change may take to show harm. Choose more than interval times fall of your slowest check.
saru_settle_seconds: 10
# How long a director may then take to become fit, and the directors to agree.
saru_wait_seconds: 60
# How long a restart waits for the connections of a server on the director itself.
# In modes single and routed the drain ends them at once.
saru_drain_wait: 5m

# true restarts in place of a reload, as a change of control.socket in checkd.toml needs.
saru_restart: false
