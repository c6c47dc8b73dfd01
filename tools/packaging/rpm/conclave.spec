# SPDX-License-Identifier: GPL-2.0-only
#
# The daemons and tools, without the kernel module. docs/install.md has the build commands.
# cargo downloads the crates of Cargo.lock; an offline builder needs `cargo vendor` first.

Name:           conclave
Version:        0.2.0
Release:        1%{?dist}
Summary:        Cluster membership, fencing and lockspace control
License:        GPL-2.0-only
Source0:        %{name}-%{version}.tar.gz

BuildRequires:  cargo >= 1.95
BuildRequires:  gcc
BuildRequires:  systemd-rpm-macros
Requires:       kmod
Suggests:       fence-agents
# Both have a dlm_controld and a dlm_tool. The libraries (dlm-lib, libdlm3) do not conflict.
%if 0%{?suse_version}
Conflicts:      libdlm
%else
Conflicts:      dlm
%endif

%description
The daemons and tools of a cluster whose nodes share storage: cmand provides
membership and quorum, fenced fences failed nodes, and dlm_controld controls
the recovery of the kernel's lock manager. GFS2, OCFS2, lvmlockd and programs
that use libdlm run on it unchanged.

This package uses the kernel's own dlm module, so each node needs
wire = "in-tree" in /etc/cluster/cluster.toml.

%prep
%autosetup

%build
cargo build --release --locked

%install
cargo xtask install --no-build --destdir %{buildroot} --prefix %{_prefix} --sbindir %{_sbindir}
install -d %{buildroot}%{_sysconfdir}/cluster
install -m 0644 CHANGELOG.md %{buildroot}%{_datadir}/doc/%{name}

%check
for program in %{buildroot}%{_sbindir}/*; do
    "$program" --version
done

# No scriptlet starts or restarts a daemon: a restart with lockspaces in use gets the node fenced.
# systemd's own file triggers reload the units.
%preun
if [ "$1" -eq 0 ]; then
    if [ -d /run/systemd/system ]; then
        # A daemon refuses to stop while it is in use, and systemd then leaves it running.
        for name in dlm_controld fenced cmand; do
            systemctl stop "$name.service" || :
            if grep -qsx "$name" /proc/[0-9]*/comm; then
                echo "conclave: $name is in use; see journalctl -u $name." >&2
                echo "Unmount and stop what uses lockspaces, then remove the package again." >&2
                exit 1
            fi
        done
    fi
    systemctl --no-reload disable cmand.service fenced.service dlm_controld.service || :
fi

%files
%license LICENSE
%dir %{_sysconfdir}/cluster
%{_sbindir}/cmand
%{_sbindir}/fenced
%{_sbindir}/dlm_controld
%{_sbindir}/fence_vm
%{_sbindir}/cman_tool
%{_sbindir}/dlm_tool
%{_sbindir}/fence_tool
%{_unitdir}/*.service
%{_udevrulesdir}/51-conclave.rules
%{_modulesloaddir}/conclave.conf
%{_mandir}/man5/*.5*
%{_mandir}/man8/*.8*
%{_datadir}/%{name}
%{_datadir}/bash-completion
%{_datadir}/fish
%{_datadir}/zsh
%doc %{_datadir}/doc/%{name}

%changelog
* Sat Dec 26 2026 Conclave packagers <packagers@conclave.invalid> - 0.2.0-1
- See CHANGELOG.md.
