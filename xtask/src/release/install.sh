#!/bin/sh
# Installs Fairlead, and then runs `fairlead init` or `fairlead join`. `--help` has the details.
#
# The braces make the shell read the whole script before it runs any of it, so a download that is cut off does nothing.
{
set -eu

URL='@URL@'
FINGERPRINT='@FINGERPRINT@'
KEY='@KEY@'
# The programs need this minor version of glibc 2.
GLIBC='@GLIBC@'

PACKAGES='fairlead fairlead-control fairlead-agent netctl'
UNITS='fairlead-agent.service fairlead-control.service fairlead-control.socket fairlead-registry.service
    fairlead-standalone.service fairlead-upgrade.path fairlead-upgrade.service'
APT_KEY=/etc/apt/keyrings/fairlead.gpg
APT_SOURCE=/etc/apt/sources.list.d/fairlead.sources
DNF_KEY=/etc/pki/rpm-gpg/RPM-GPG-KEY-fairlead
DNF_SOURCE=/etc/yum.repos.d/fairlead.repo
TARBALL_VERSION=/usr/local/share/fairlead/version

usage() {
    cat <<END
Usage: install.sh [OPTIONS] [init|join [ARGUMENTS]]
       install.sh uninstall

Installs Fairlead. With init or join, it then runs that command of fairlead with the arguments.
uninstall removes the programs and their repository, after 'fairlead reset'.

  --version VERSION    such as 0.4.0 [default: the installed version, or else the newest]
  --force              let a machine of a cluster go to a lower version, or skip a minor release
  --from URL|FOLDER    where the release is [default: this script's folder if it holds one, or else $URL]
  --method METHOD      apt, dnf or tarball [default: the first of these that the machine has]
  --offline            do not ask the system's mirrors for kubectl and other packages
  --wait SECONDS       how long to wait if another program holds the lock of apt or dpkg [default: 300]

The release must be signed by the key $FINGERPRINT.
Downloads honour http_proxy, https_proxy and no_proxy.
END
}

say() { printf '%s\n' "$*" >&2; }
fail() { say "error: $*"; exit 1; }
has() { command -v "$1" >/dev/null 2>&1; }
is_installed() { [ "$(dpkg-query -W -f '${db:Status-Status}' "$1" 2>/dev/null)" = installed ]; }
is_in_cluster() { [ -e /var/lib/fairlead/control/control.toml ] || [ -e /var/lib/fairlead/agent/agent.toml ]; }

# Runs a command, and keeps what it says for `fail_with_log`.
quietly() { "$@" </dev/null >"$work/log" 2>&1; }
fail_with_log() { cat "$work/log" >&2; fail "$@"; }

check_machine() {
    [ "$(uname -s)" = Linux ] || fail "Fairlead needs Linux, and this is $(uname -s)"
    machine=$(uname -m)
    # A kernel of 64 bits may run a system of 32.
    [ "$(getconf LONG_BIT 2>/dev/null)" != 32 ] || machine="$machine with a system of 32 bits"
    case $machine in
        x86_64) architecture=amd64 ;;
        aarch64) architecture=arm64 ;;
        *) fail "Fairlead runs on x86_64 and aarch64, and this machine is $machine" ;;
    esac
    libc=$(getconf GNU_LIBC_VERSION 2>/dev/null) || libc='another C library'
    minor=$(echo "$libc" | sed -n 's/^glibc 2\.\([0-9]*\).*/\1/p')
    [ "${minor:-0}" -ge "$GLIBC" ] ||
        fail "Fairlead needs glibc 2.$GLIBC or newer, and this system has $libc: use a newer one, such as Debian 12"
    [ "$(id -u)" = 0 ] || fail "the installation needs root: run it with sudo"
    [ "${1:-uninstall}" = uninstall ] || [ -d /run/systemd/system ] ||
        fail "this machine does not run systemd, which 'fairlead $1' needs." \
            "Run this script without '$1', and follow \"Without the installer\" in the manual"
}

# Sets `installed` to the version that a method has installed, or to nothing.
find_installed() {
    case $1 in
        apt) installed=$(dpkg-query -W -f '${db:Status-Status} ${Version}\n' fairlead-agent fairlead-control 2>/dev/null |
            sed -n '/^not-installed /d; /^config-files /d; s/.* //p' | head -n 1) ;;
        dnf) installed=$(rpm -q --qf '%{VERSION}' fairlead-agent 2>/dev/null) || installed= ;;
        tarball) installed=$(cat "$TARBALL_VERSION" 2>/dev/null) || installed= ;;
    esac
}

choose_method() {
    for used in apt dnf tarball; do
        find_installed "$used"
        [ -n "$installed" ] || continue
        [ "${method:-$used}" = "$used" ] || fail "Fairlead is installed by the method $used: leave --method out"
        method=$used
        return
    done
    if [ -z "$method" ]; then
        method=tarball
        if has apt-get && has dpkg; then method=apt; elif has dnf; then method=dnf; fi
    fi
    [ "$method" != tarball ] || return 0
    has "$method" || fail "this machine has no $method: leave --method out"
    [ ! -e /usr/local/bin/fairlead-agent ] ||
        fail "the programs in /usr/local/bin would hide those of the packages: remove them, or pass --method tarball"
}

# Sets `base` to the release's URL, and `folder` if it is on this machine.
choose_source() {
    if [ -z "$from" ]; then
        from=$URL
        case $0 in *.sh) [ ! -f "$(dirname "$0")/SHA256SUMS" ] || from=$(dirname "$0") ;; esac
    fi
    case $from in
        http://* | https://*) folder='' base=${from%/} ;;
        *)
            folder=$(CDPATH='' cd -- "$from" 2>/dev/null && pwd) || fail "--from $from is neither a URL nor a folder"
            base=file://$(printf %s "$folder" | sed 's/%/%25/g; s/ /%20/g')
            ;;
    esac
}

# Copies a file of the release into the work folder. apt's own downloader also knows the proxies that apt is told of.
fetch() {
    to=$work/${1##*/}
    # Some servers read a plus as a space.
    address=$base/$(echo "$1" | sed 's/+/%2B/g')
    if [ -n "$folder" ]; then
        quietly cp "$folder/$1" "$to"
    elif [ -x /usr/lib/apt/apt-helper ]; then
        quietly /usr/lib/apt/apt-helper download-file "$address" "$to"
    elif has curl; then
        quietly curl --fail --silent --show-error --location --globoff --connect-timeout 30 --output "$to" "$address"
    elif has wget; then
        quietly wget --timeout=30 --tries=3 -O "$to" "$address"
    else
        fail "this machine has neither curl nor wget: install one, or copy the release's folder here"
    fi || fail_with_log "cannot get $base/$1. Check the address, and set https_proxy or http_proxy if this machine needs a proxy." \
        "Without a way to that server, copy the release's folder here, and run the script in it"
}

verify_checksums() {
    fetch SHA256SUMS
    fetch SHA256SUMS.asc
    echo "$KEY" | sed '/^-/d; /^=/d; /^$/d' | base64 -d >"$work/key.gpg"
    if has gpgv; then
        quietly gpgv --homedir "$work" --keyring "$work/key.gpg" "$work/SHA256SUMS.asc" "$work/SHA256SUMS"
    elif has sqv; then
        quietly sqv --keyring "$work/key.gpg" "$work/SHA256SUMS.asc" "$work/SHA256SUMS"
    else
        fail "this machine has neither gpgv nor sqv to check the signature: install GnuPG"
    fi || fail_with_log "$base/SHA256SUMS has no good signature of the key $FINGERPRINT, so nothing was installed." \
        "The release is damaged or someone else's, or this machine's clock is wrong"
    say "The release is signed by the key $FINGERPRINT."
}

# Sets `version` to a full version of the release. An installed version stays, unless the user names another.
choose_version() {
    case $method in
        apt) pattern="apt/pool/fairlead_\(.*\)_$architecture\.deb" ;;
        dnf) pattern="rpm/packages/fairlead-\([0-9].*\)-1\.$machine\.rpm" ;;
        tarball) pattern="versions/\(.*\)/fairlead-.*-linux-$architecture\.tar\.gz" ;;
    esac
    offered=$(sed -n "s|^[0-9a-f]*  $pattern\$|\1|p" "$work/SHA256SUMS" | sort -V)
    [ -n "$offered" ] || fail "$base has nothing for $architecture by the method $method"
    wanted=${version:-$installed}
    version=
    for one in $offered; do
        # 0.4.0 stands for its newest build, 0.4.0+TIME.COMMIT.
        case $one in "${wanted:-$one}" | "$wanted"+*) version=$one ;; esac
        [ "$one" != "$wanted" ] || break
    done
    [ -n "$version" ] ||
        fail "$base has no version $wanted. Pass --version with one of: $(echo "$offered" | paste -sd ' ')"
}

# A cluster's programs restart at once with the new version, so a slip of the hand must not choose it.
check_step() {
    [ -n "$installed" ] && [ -z "$force" ] && is_in_cluster || return 0
    old=${installed%%+*} new=${version%%+*}
    if [ "$(printf '%s\n' "$old" "$new" | sort -V | head -n 1)" != "$old" ]; then
        step='go to the lower version'
    elif echo "$old $new" | awk -F '[. ]' '{ exit !($4 > $1 + 1 || $5 > ($4 == $1 ? $2 + 1 : 0)) }'; then
        step='skip a minor release on its way to'
    else
        return 0
    fi
    fail "this machine runs $old in a cluster, and would $step $new." \
        "Nothing was changed. If you mean it, read the release notes, and pass --force"
}

# A running program outlasts a mistake in its settings. After a restart, no release would start.
check_settings() {
    [ "${installed:-$version}" != "$version" ] || return 0
    check_unit fairlead-control fairlead-control check
    check_unit fairlead-agent fairlead-agent check
    check_unit fairlead-standalone fairlead-agent standalone --check /etc/fairlead/services.yaml
}

check_unit() {
    unit=$1 status=0
    shift
    systemctl is-active --quiet "$unit" 2>/dev/null || return 0
    quietly "$@" || status=$?
    # An older program does not know the command, and exits with 2.
    [ "$status" != 1 ] || fail_with_log "$unit would not start again, so nothing was installed. Fix its settings"
}

# Runs apt-get when its locks are free. Its own option for that does not cover `update`.
apt_get() {
    until quietly env LC_ALL=C DEBIAN_FRONTEND=noninteractive apt-get --quiet --yes "$@"; do
        if grep -q '^E: dpkg was interrupted' "$work/log" && [ -z "$is_resumed" ]; then
            say "Finishing an installation that was interrupted."
            is_resumed=yes
            # A package that is half unpacked makes this fail, and apt then installs it again.
            quietly env DEBIAN_FRONTEND=noninteractive dpkg --force-confold --configure -a || true
            continue
        fi
        holder=$(sed -n 's/^E: \(Could not get lock .*\)/\1/p' "$work/log")
        [ -n "$holder" ] || return 1
        [ "$waited" -lt "$wait" ] ||
            fail "another program is installing packages. Let it finish, and run this command again. $holder"
        [ "$waited" != 0 ] || say "Waiting up to $wait s for another program that installs packages. $holder"
        sleep 1
        waited=$((waited + 1))
    done
}

# Gets what the packages depend on, and refuses what would leave them half installed.
prepare_apt() {
    mount=$(findmnt --noheadings --output TARGET,OPTIONS --target /var/lib/dpkg/info 2>/dev/null | tail -n 1)
    # Some hardened machines have apt lift the option while it works.
    if echo "$mount" | grep -qw noexec && ! apt-config dump DPkg::Pre-Invoke | grep -q remount; then
        fail "${mount%% *} is mounted with noexec, so dpkg can run no package's scripts." \
            "Run 'mount -o remount,exec ${mount%% *}' first, or pass --method tarball"
    fi
    ! is_installed ca-certificates || return 0
    : >"$work/log"
    if [ -z "$offline" ]; then
        say "Installing from the system's mirrors: ca-certificates"
        ! install_from_mirrors ca-certificates || return 0
    fi
    fail_with_log "Fairlead depends on the package ca-certificates, which this machine lacks." \
        "On a machine with the same system and a network, run 'apt-get download ca-certificates openssl'." \
        "Bring both files here, run 'dpkg --install' with them, and run this command again"
}

install_by_apt() {
    prepare_apt
    install -D -m644 "$work/key.gpg" "$APT_KEY"
    printf '%s\n' 'Types: deb' "URIs: $base/apt" 'Suites: stable' 'Components: main' \
        "Architectures: $architecture" "Signed-By: $APT_KEY" >"$APT_SOURCE"
    # The system's other sources may be out of reach.
    set -- -o "Dir::Etc::SourceList=$APT_SOURCE" -o Dir::Etc::SourceParts=- -o APT::Get::List-Cleanup=false
    apt_get "$@" -o APT::Update::Error-Mode=any update || fail_with_log "apt refuses the repository $base/apt"
    for package in $PACKAGES; do set -- "$@" "$package=$version"; done
    # Without the target, apt finds no candidate for a package that an interruption has left half unpacked.
    apt_get install --target-release o=Fairlead --allow-downgrades --no-install-recommends "$@" ||
        fail_with_log "apt cannot install the packages"
}

install_by_dnf() {
    mkdir -p "${DNF_KEY%/*}" "${DNF_SOURCE%/*}"
    echo "$KEY" >"$DNF_KEY"
    # The signed index has the packages' checksums. The source is off, so that `dnf upgrade` leaves them alone.
    printf '%s\n' '[fairlead]' 'name=Fairlead' "baseurl=$base/rpm" 'enabled=0' 'repo_gpgcheck=1' 'gpgcheck=0' \
        "gpgkey=file://$DNF_KEY" 'metadata_expire=0' 'skip_if_unavailable=0' >"$DNF_SOURCE"
    set -- '--setopt=*.skip_if_unavailable=1' --setopt=fairlead.skip_if_unavailable=0
    [ -z "$offline" ] || set -- '--disablerepo=*'
    set -- "$@" --enablerepo=fairlead install
    for package in $PACKAGES; do set -- "$@" "$package-$version-1"; done
    quietly dnf --assumeyes "$@" || fail_with_log "dnf cannot install the packages"
}

install_by_tarball() {
    [ "$version" != "$installed" ] || [ ! -e /usr/local/bin/fairlead ] || return 0
    name=fairlead-$version-linux-$architecture.tar.gz
    fetch "versions/$version/$name"
    sum=$(sha256sum <"$work/$name")
    grep -qFx "${sum%% *}  versions/$version/$name" "$work/SHA256SUMS" ||
        fail "$name does not have the signed checksum, so nothing was installed"
    quietly tar -xzf "$work/$name" -C "$work" || fail_with_log "cannot unpack $name"
    mkdir -p /usr/local/bin /etc/systemd/system "${TARBALL_VERSION%/*}"
    # A full disk must not leave half a program.
    for program in "$work/fairlead-$version"/bin/*; do
        install -m755 "$program" /usr/local/bin/.fairlead.new
        mv /usr/local/bin/.fairlead.new "/usr/local/bin/${program##*/}"
    done
    install -m644 "$work/fairlead-$version"/systemd/* /etc/systemd/system/
    if [ -d /run/systemd/system ]; then
        systemctl daemon-reload
        # The version must be recorded even if its programs fail or hang, or the script could not go back.
        timeout 120 systemctl try-restart fairlead-control fairlead-agent fairlead-registry fairlead-standalone ||
            say "warning: a program has not started: see journalctl --unit 'fairlead-*'"
    fi
    echo "$version" >"$TARBALL_VERSION"
}

# Prints the name of the system's package with kubectl, if it has one.
kubectl_package() {
    case $(sed -n 's/^\(ID\|VERSION_ID\)=//p' /etc/os-release 2>/dev/null | tr -d '"' | sort -r | paste -sd ' ') in
        'debian 12' | fedora*) echo kubernetes-client ;;
        debian*) echo kubectl ;;
    esac
}

# Adds kubectl and the recommended packages from the system's mirrors. A cluster runs without them.
add_tools() {
    missing=
    if [ "$method" = apt ]; then
        for package in $(dpkg-query -W -f '${Recommends},' fairlead-agent fairlead-control | tr ', ' '\n' | sort -u); do
            is_installed "$package" || missing="$missing $package"
        done
    fi
    package=$(kubectl_package)
    has kubectl || missing="$missing${package:+ $package}"
    if [ -n "$missing" ] && [ -z "$offline" ] && [ "$method" != tarball ]; then
        say "Installing from the system's mirrors:$missing"
        # shellcheck disable=SC2086 # It is a list of words.
        if (install_from_mirrors $missing); then
            missing=
        else
            say "warning: that failed, and Fairlead goes on without them. $(grep -m1 '^E' "$work/log")"
        fi
    fi
}

install_from_mirrors() {
    if [ "$method" = dnf ]; then
        quietly dnf --assumeyes install "$@"
        return
    fi
    # One broken source makes this fail, while the others may be enough.
    apt_get -o Acquire::Retries=0 -o Acquire::http::Timeout=15 update || true
    apt_get -o Acquire::Retries=0 -o Acquire::http::Timeout=15 install --no-install-recommends "$@"
}

advise() {
    if [ -n "$missing" ]; then
        manager=dnf
        if has apt-get; then manager='apt-get update && apt-get'; fi
        say "This machine still lacks kubectl or packages that some features need. Add them with:"
        say "    $manager install$missing"
    fi
    if ! has kubectl && [ -z "$(kubectl_package)" ]; then
        if has snap; then
            say "For kubectl, run: snap install kubectl --classic"
        else
            say "For kubectl, see https://kubernetes.io/docs/tasks/tools/"
        fi
    fi
}

# Only `fairlead reset` deletes data, because it asks first, and stops at a volume that is still mounted.
uninstall() {
    if is_in_cluster; then
        again=
        has fairlead && has fairlead-agent || again=". Its programs are gone: this script without 'uninstall' brings them back"
        fail "this machine is in a cluster, whose pods would run on: run 'fairlead reset' first$again"
    fi
    if systemctl is-active --quiet fairlead-standalone 2>/dev/null || [ -n "$(ls /sys/fs/bpf/fairlead 2>/dev/null)" ]; then
        fail "a balancer still forwards packets here: run 'systemctl stop fairlead-standalone'" \
            "and 'fairlead-agent cleanup --standalone /etc/fairlead/services.yaml' first"
    fi
    # shellcheck disable=SC2086 # It is a list of words.
    case ${installed:+$method} in
        apt)
            # Debian has another package called netctl.
            ours=$(dpkg-query -W -f '${Maintainer} ${Package}\n' | sed -n 's/^Fairlead //p')
            apt_get purge $ours || fail_with_log "apt cannot remove the packages"
            ;;
        dnf) quietly dnf --assumeyes --noautoremove remove $PACKAGES || fail_with_log "dnf cannot remove the packages" ;;
        tarball)
            for name in fairlead-proxy fairlead-follower $PACKAGES; do rm -f "/usr/local/bin/$name"; done
            for unit in $UNITS; do rm -f "/etc/systemd/system/$unit" /etc/systemd/system/*.wants/"$unit"; done
            rm -r "${TARBALL_VERSION%/*}"
            [ ! -d /run/systemd/system ] || systemctl daemon-reload
            ;;
    esac
    rm -f "$APT_SOURCE" "$APT_KEY" "$DNF_SOURCE" "$DNF_KEY" /run/fairlead.lock
    rmdir /var/lib/fairlead /var/lib/fairlead-upgrade /var/log/fairlead 2>/dev/null || true
    say "Fairlead is removed. kubectl and the system's packages that came with it stay."
    for left in /etc/fairlead /etc/systemd/system/fairlead-* /var/lib/fairlead* /var/log/fairlead; do
        [ ! -e "$left" ] || say "So does $left, which may hold your own files."
    done
}

version='' force='' from='' method='' offline='' wait=300 waited=0 is_resumed=''
for argument; do
    case $argument in –* | —*) fail "$argument begins with a typographic dash, as a web page makes it: type -- instead" ;; esac
done
while [ $# -gt 0 ]; do
    case $1 in
        init | join) break ;;
        uninstall) [ $# = 1 ] || fail "uninstall takes no arguments"; break ;;
        -h | --help) usage; exit ;;
        --force) force=yes; shift; continue ;;
        --offline) offline=yes; shift; continue ;;
        --*=*) option=${1%%=*} value=${1#*=}; shift ;;
        --version | --from | --method | --wait) option=$1 value=${2:-}; shift; [ $# = 0 ] || shift ;;
        *) option=$1 value=none ;;
    esac
    [ -n "$value" ] || fail "$option needs a value"
    case $option in
        --version) version=${value#v} ;;
        --from) from=$value ;;
        --method) method=$value ;;
        --wait) wait=$value ;;
        *) fail "$option is no option of this script. Options of fairlead go after init or join: see --help" ;;
    esac
done
for argument; do
    case ${argument%%=*} in
        --version | --force | --from | --method | --offline | --wait)
            fail "${argument%%=*} is an option of this script, so put it before $1" ;;
    esac
done
case $method in '' | apt | dnf | tarball) ;; *) fail "--method $method is not apt, dnf or tarball" ;; esac
case $wait in *[!0-9]*) fail "--wait $wait is no number of seconds" ;; esac

umask 022
PATH=$PATH:/usr/local/bin:/usr/sbin:/sbin
# apt and curl read only the names in lower case.
[ -z "${HTTP_PROXY:-}" ] || export http_proxy="${http_proxy:-$HTTP_PROXY}"
[ -z "${HTTPS_PROXY:-}" ] || export https_proxy="${https_proxy:-$HTTPS_PROXY}"
[ -z "${NO_PROXY:-}" ] || export no_proxy="${no_proxy:-$NO_PROXY}"

check_machine "${1:-}"
choose_method
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
trap 'exit 130' HUP INT TERM
if [ "${1:-}" = uninstall ]; then uninstall; exit; fi
choose_source
verify_checksums
choose_version
check_step
check_settings
say "Installing Fairlead $version for $architecture by $method."
"install_by_$method"
add_tools

if [ $# = 0 ]; then
    say "Fairlead $version is installed."
    is_in_cluster || say "For a cluster, go on with 'fairlead init' or 'fairlead join'. A standalone balancer needs neither."
else
    fairlead "$@" </dev/null
fi
if [ "${1:-}" = init ]; then
    script="curl -fsSL $base/install.sh | sh -s --"
    [ "$base" = "$URL" ] || script="$script --from $base"
    [ -z "$folder" ] || script="sh FOLDER/install.sh"
    printf '\n%s\n' "This installs the same version on the next machine, and takes the arguments of 'fairlead join':"
    echo "    $script --version $version join ARGUMENTS"
fi
advise
}
