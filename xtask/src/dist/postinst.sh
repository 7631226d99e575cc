#!/bin/sh
set -e
[ "$1" = configure ] || exit 0
# An example to begin with. A file that is there already is its owner's.
example=/usr/share/fairlead/services.yaml
if [ -z "$2" ] && [ -e "$example" ] && [ ! -e /etc/fairlead/services.yaml ]; then
    install -D -m644 "$example" /etc/fairlead/services.yaml
fi
[ -d /run/systemd/system ] || exit 0
systemctl daemon-reload
for unit in @UNITS@; do
    if grep -qs /usr/local/bin/ "/etc/systemd/system/$unit"; then
        echo "/etc/systemd/system/$unit still runs the program in /usr/local/bin: remove both, then run" \
            "systemctl daemon-reload, and systemctl reenable and restart $unit" >&2
    fi
    # After an upgrade, what runs goes on with the new program. Pods and packets do not wait for it, and sockets
    # stay open meanwhile.
    case "$2:$unit" in
        # This unit may be what runs dpkg.
        *:fairlead-upgrade.service) ;;
        # A machine that is in a cluster already takes orders from now on, unless its owner has masked the unit.
        *:fairlead-upgrade.path)
            if [ -e /var/lib/fairlead/control/control.toml ] || [ -e /var/lib/fairlead/agent/agent.toml ]; then
                [ "$(systemctl is-enabled "$unit")" = masked ] || systemctl enable --now "$unit"
            fi
            ;;
        # A program that fails or hangs at its start must not leave dpkg unable to install another version.
        ?*:*.service)
            timeout 120 systemctl try-restart "$unit" || echo "$unit has not started: see journalctl --unit $unit" >&2
            ;;
    esac
done
