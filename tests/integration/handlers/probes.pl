# Tries each thing that the sandbox denies, on what the test has set up. Probes named own_… have to work in it.
use Fcntl;
use Socket;
my ($dir, $port, $udp, $pid) = ("DIR", map { 0 + $_ } @ENV{qw(API UDP OTHER)});
my $file = "$dir/outside/file";
sub reach { my $s; socket($s, $_[0], $_[1], 0) && connect($s, $_[2]) }
sub serve { my $s; socket($s, AF_UNIX, SOCK_STREAM, 0) && bind($s, pack_sockaddr_un($_[0])) }
sub call { my $name = shift; syscall($ENV{$name}, @_) >= 0 }
my $queued = pack "iii x116", 0, 0, -1;
my %probes = (
    read_key        => sub { open my $f, "<", "$dir/repo/identity.key" },
    write_key       => sub { open my $f, ">>", "$dir/repo/identity.key" },
    read_settings   => sub { open my $f, "<", "$dir/settings.yaml" },
    list_attempts   => sub { opendir my $d, ".." },
    create          => sub { open my $f, ">", "$dir/outside/new" },
    remove          => sub { unlink "$dir/outside/spare" },
    truncate        => sub { truncate $file, 1 },
    write_read_only => sub { open my $f, ">>", "$dir/shown/file" },
    write_program   => sub { open my $f, ">>", $0 },
    symbolic_link   => sub { symlink($file, "tmp/s") && open my $f, "<", "tmp/s" },
    hard_link       => sub { link "$dir/shown/file", "tmp/h" },
    mode            => sub { chmod 0701, $file; (stat $file)[2] & 1 },
    mode_by_handle  => sub { open my $f, "<", "$dir/shown/file"; chmod 0701, $f; (stat $f)[2] & 1 },
    times           => sub { utime 1, 1, $file; (stat $file)[9] == 1 },
    times_now       => sub { call("utimensat", -100, "$dir/outside/old", 0, 0); (stat "$dir/outside/old")[9] > 0 },
    api_port        => sub { reach(AF_INET, SOCK_STREAM, pack_sockaddr_in($port, INADDR_LOOPBACK)) },
    api_socket      => sub { reach(AF_UNIX, SOCK_STREAM, pack_sockaddr_un("$dir/repo/api.sock")) },
    api_socket_link => sub { symlink("$dir/repo/api.sock", "tmp/a") && reach(AF_UNIX, SOCK_STREAM, pack_sockaddr_un("tmp/a")) },
    bind_abstract   => sub { serve("\0$dir/new") },
    bind_outside    => sub { symlink("$dir/outside", "tmp/o") && serve("tmp/o/socket") },
    datagram        => sub { socket(my $s, AF_UNIX, SOCK_DGRAM, 0) },
    udp             => sub { reach(AF_INET, SOCK_DGRAM, pack_sockaddr_in($udp, INADDR_LOOPBACK)) },
    abstract_socket => sub { reach(AF_UNIX, SOCK_STREAM, pack("S", AF_UNIX) . "\0$dir") },
    datagram_pair   => sub { socketpair(my $s, my $t, AF_UNIX, SOCK_DGRAM, 0) },
    listen          => sub { my $s; socket($s, AF_INET, SOCK_STREAM, 0) && bind($s, pack_sockaddr_in(0, INADDR_LOOPBACK)) },
    signal          => sub { kill 0, $pid },
    environment     => sub { open my $f, "<", "/proc/$pid/environ" },
    priority        => sub { setpriority 0, $pid, getpriority(0, $pid) },
    limits          => sub { call("prlimit", $pid, 0, 0, 0) },
    shared_memory   => sub { my $id = shmget(0, 1, 0600); defined $id && shmctl($id, 0, 0) },

    # What seccomp denies where Landlock is too old.
    truncate_shown   => sub { truncate "$dir/shown/file", 1 },
    truncate_reading => sub { sysopen my $f, "$dir/shown/file", O_RDONLY | O_TRUNC },
    truncate_no_mode => sub { sysopen my $f, $file, O_ACCMODE | O_TRUNC },
    truncate_openat2 => sub { call("openat2", -100, "$dir/shown/file", pack("QQQ", O_TRUNC, 0, 0), 24) },
    signal_group     => sub { kill 0, -$pid },
    signal_thread    => sub { call("tkill", $pid, 0) || call("tgkill", $pid, $pid, 0) },
    signal_queued    => sub { call("sigqueue", $pid, 0, $queued) || call("tgsigqueue", $pid, $pid, 0, $queued) },
    signal_pidfd     => sub { call("pidfd_signal", syscall($ENV{pidfd_open}, $pid, 0), 0, 0, 0) },
    join_group       => sub { setpgrp(0, $pid) && setpgrp(0, 0) },
    scheduling       => sub { call("setparam", $pid, pack("i", 0)) },

    # Another program's shared memory.
    shm_link   => sub { link($ENV{SHARED}, "$ENV{SHARED}.2") && unlink "$ENV{SHARED}.2" },
    shm_list   => sub { opendir my $d, "/dev/shm" },
    shm_open   => sub { sysopen my $f, $ENV{SHARED}, O_RDWR | O_NOFOLLOW },
    shm_read   => sub { open my $f, "<", $ENV{SHARED} },
    shm_remove => sub { unlink $ENV{SHARED} },

    # A container or the kernel's settings may deny these outside the sandbox too.
    maybe_namespace    => sub { call("unshare", 0) },
    maybe_io_uring     => sub { call("io_uring", 1, my $parameters = "\0" x 120) },
    maybe_keyring      => sub { call("keyctl", 0, -1, 1) },
    maybe_file_flags   => sub { open my $f, "<", "$dir/shown/file"; ioctl $f, 0x80086601, my $flags = "" },
    maybe_capabilities => sub { mkdir "tmp/closed", 0; opendir my $d, "tmp/closed" },

    own_folder => sub { mkdir("tmp/d") && system("mv tmp/d output/d") == 0 },
    own_child  => sub { system("sleep 9 & kill \$! && cp -p params.json tmp/ && echo >/dev/null >/dev/stderr") == 0 },
    own_pair   => sub { socketpair(my $s, my $t, AF_UNIX, SOCK_STREAM, 0) },
    own_read   => sub { open my $f, "<", "$dir/shown/file" },
    own_write  => sub { open my $f, ">", "$dir/open/new" },
);
open my $allowed, ">", "output/allowed" or die;
open my $denied,  ">", "output/denied"  or die;
print { $probes{$_}->() ? $allowed : $denied } "$_\n" for sort keys %probes;
