# Every hook command, juju-exec, systemctl and journalctl: one client under many names. It only asks and prints.
#
# In Perl, which each Debian and Ubuntu has and which starts in a sixth of the time that a Python takes: some sixteen of
# these run in a hook. A message is its length, then fields, each with its length; lengths are four bytes (tool_wire.py).
use strict;

my ($name) = $0 =~ m{([^/]*)$};

sub fail {
    print STDERR "ERROR $name: $_[0]\n";
    exit 1;
}

# What is given as a file is read here, where its path means something.
sub content {
    my ($path) = @_;
    my $file = \*STDIN;
    $path eq "-" or open($file, "<", $path) or fail("$path: $!");
    local $/;
    my $text = <$file>;
    return defined $text ? $text : "";
}

my ($stdin, $take, @arguments) = ("", 0);
for my $word (@ARGV) {
    $stdin = content($take ? $word : substr($word, 7)) if $take or $word =~ /^--file=/;
    $take = $word eq "--file";
    push @arguments, $word =~ /^(.*?)#file=(.*)$/s ? "$1=" . content($2) : $word;
}

my $is_service_manager = $name eq "systemctl" || $name eq "journalctl";
my $address = $is_service_manager ? "/run/systemd/localjuju.socket" : $ENV{JUJU_AGENT_SOCKET_ADDRESS};
$SIG{PIPE} = "IGNORE";
socket(my $agent, 1, 1, 0) or fail($!);    # AF_UNIX, SOCK_STREAM
connect($agent, pack("S a108", 1, $address || "/var/lib/juju/agent.socket")) or fail($!);

my $context = defined $ENV{JUJU_CONTEXT_ID} ? $ENV{JUJU_CONTEXT_ID} : "";
my $message = pack("(N/a*)*", $context, readlink("/proc/self/cwd"), $stdin, $name, @arguments);
$message = pack("N/a*", $message);
while (length $message) {
    my $sent = syswrite($agent, $message);
    defined $sent or fail($!);
    substr($message, 0, $sent) = "";
}

sub receive {
    my ($count) = @_;
    my $text = "";
    while (length $text < $count) {
        sysread($agent, $text, $count - length $text, length $text) or fail($! || "the agent went away");
    }
    return $text;
}

my ($code, $out, $errors) = map { receive(unpack("N", receive(4))) } 1 .. 3;
$| = 1;
print STDOUT $out;
print STDERR $errors;
exit $code;
