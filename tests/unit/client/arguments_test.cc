#include "client/kvctl/cli/arguments.h"

#include <algorithm>
#include <catch2/catch_test_macros.hpp>
#include <set>

#include "client/kvctl/app/completion.h"
#include "client/kvctl/app/root.h"
#include "client/kvctl/cli/global_flags.h"
#include "client/kvctl/cli/parser.h"
#include "client/kvctl/cli/printing.h"
#include "client/kvctl/remote/requests.h"

namespace kv::kvctl {
namespace {

absl::StatusOr<Arguments> Read(const std::vector<std::string>& words) {
  return Parse(Root(), GlobalFlags(), words);
}

std::string Complaint(const std::vector<std::string>& words) {
  absl::StatusOr<Arguments> arguments = Read(words);
  return arguments.ok() ? "" : std::string(arguments.status().message());
}

TEST_CASE("keys and values may look like flags, commands or anything else") {
  using namespace std::string_literals;
  for (const std::string& word : std::vector<std::string>{
           "{}",           "[a,b]",  "[]",   "[[aa]]", "++", "%%",    "get",  "put",   "pu",
           "get.put",      "",       " ",    "a=b",    "=",  "@file", "/hex", "\"a\"", "'a b'",
           "B\"(\\x41)\"", "\xff\n", "a\0"s, "=\1"}) {
    INFO(word);
    auto arguments = Read({"put", word, word});
    REQUIRE(arguments.ok());
    CHECK(arguments->path == "put");
    CHECK(arguments->rest == std::vector<std::string>{word, word});
  }
  CHECK(Read({"put", "k", "--", "-x"})->rest == std::vector<std::string>{"k", "-x"});
  CHECK(Read({"put", "--", "-k", "--"})->rest == std::vector<std::string>{"-k", "--"});
  CHECK(Read({"put", "--", "-w=x", "--hex="})->rest == std::vector<std::string>{"-w=x", "--hex="});
  CHECK(Read({"put", "k", "-"})->rest == std::vector<std::string>{"k", "-"});
}

TEST_CASE("the value of a flag may look like anything, too") {
  for (const std::string word : {"", "--", "-5", "++", "[[aa]]", "[a,b]", "{}", "get", "--hex",
                                 "--hex=", "-w=x", "=a", "=", "-y=false", "\"a\"", "true"}) {
    INFO(word);
    for (const std::vector<std::string>& words :
         {std::vector<std::string>{"--password", word, "get", "a", "--", "b"},
          {"get", "--password", word, "a", "--", "b"},
          {"get", "--password=" + word, "a", "--", "b"}}) {
      auto arguments = Read(words);
      REQUIRE(arguments.ok());
      CHECK(arguments->password == word);
      CHECK(arguments->rest == std::vector<std::string>{"a", "b"});
      CHECK(arguments->separator == size_t{1});
    }
  }
}

TEST_CASE("a short flag takes its value after an equals sign") {
  CHECK_FALSE(Read({"txn", "-y=false"})->yes);
  CHECK(Read({"txn", "-yi=false"})->yes);
  CHECK(Read({"txn", "-yi=false"})->TextOf("interactive") == "false");
  CHECK(Read({"txn", "-yd=a"})->discovery_srv == "a");
  CHECK(Read({"txn", "-d==a"})->discovery_srv == "=a");
  CHECK(Read({"txn", "-d", "=a"})->discovery_srv == "=a");
  CHECK(Complaint({"txn", "-y", "-=false"}).starts_with("unknown shorthand flag"));
}

TEST_CASE("an empty value does not swallow the next flag") {
  for (const char* empty : {"--discovery-srv=", "-d="}) {
    const auto arguments = Read({"get", "a", empty, "--hex"});
    REQUIRE(arguments.ok());
    CHECK(arguments->discovery_srv.empty());
    CHECK(arguments->hex);
  }
  // An unset shell variable must not turn `--prefix=$ALL` into `--prefix`.
  for (const char* flag : {"--prefix=", "--prefix={}", "-y="}) {
    CHECK(Complaint({"del", "a", flag}).find("true or false") != std::string::npos);
  }
}

TEST_CASE("flags may stand anywhere and in any spelling") {
  for (const std::vector<std::string>& words :
       {std::vector<std::string>{"-w", "json", "get", "a", "--limit", "3", "--prefix"},
        {"-yw", "json", "get", "a", "--limit=3", "--limit=3", "--prefix"},
        {"get", "-wjson", "--limit=3", "a", "--prefix=true"},
        {"get", "a", "--prefix", "-w=json", "--limit=3"},
        {"--write-out=json", "get", "--prefix", "--limit", "3", "a"}}) {
    auto arguments = Read(words);
    REQUIRE(arguments.ok());
    CHECK(arguments->write_out == "json");
    CHECK(arguments->As<GetArguments>().limit == 3);
    CHECK(arguments->As<GetArguments>().prefix);
    CHECK(arguments->rest == std::vector<std::string>{"a"});
  }
  CHECK_FALSE(Read({"get", "a", "--prefix=false"})->As<GetArguments>().prefix);
  CHECK(Read({"--endpoints", "a:1, b:2", "get", "k", "--endpoints=c:3"})->endpoints ==
        std::vector<std::string>{"a:1", "b:2", "c:3"});
}

struct SampleArguments : Arguments {
  int64_t size = Bind(&size, "size", "a number", "7");
  std::optional<int64_t> ttl = Bind(&ttl, "ttl", "a number that may be missing", "9");
};

Outcome AddSample(const SampleArguments& arguments) {
  return static_cast<int>(arguments.size + arguments.ttl.value_or(100));
}

TEST_CASE("a command gets its own flags, and as many arguments as its usage line has") {
  const Command root{.name = "",
                     .children = {{.name = "add",
                                   .arguments = "<name[:password]> [end]",
                                   .run = WithUsageCheck(AddSample)}}};
  const auto run = [&root](const std::vector<std::string>& words) {
    return root.children[0].run.call(Parse(root, {}, words).value());
  };
  CHECK(run({"add", "a"}).value() == 107);
  CHECK(run({"add", "a", "b", "--size=1", "--ttl=0"}).value() == 1);
  CHECK(Text(run({"add"}).status()) == "add expects <name[:password]> [end]");
  CHECK_FALSE(run({"add", "a", "b", "c"}).ok());
}

TEST_CASE("a short flag has one dash") {
  CHECK(Complaint({"get", "k", "--w@=json"}).starts_with("unknown flag: --w@;"));
  CHECK(Complaint({"del", "k", "-y-prefix"}).starts_with("unknown shorthand flag"));
  CHECK(Complaint({"put", "k", "--h"}).starts_with("unknown flag: --h;"));
  CHECK(Complaint({"get", "k", "--w=json"}).starts_with("unknown flag: --w;"));
}

TEST_CASE("commands may be shortened if they stay unambiguous") {
  CHECK(Read({"mem", "li"})->path == "member list");
  CHECK(Read({"e", "s"}).ok() == false);  // endpoint, export
  CHECK(Read({"endpoint", "hea"})->path == "endpoint health");
  CHECK(Read({"he", "get"})->path == "help");
}

TEST_CASE("the error names the wrong part of the command line") {
  CHECK(Complaint({"nope"}).find("unknown command \"nope\"") != std::string::npos);
  CHECK(Complaint({"nope", "del", "a"}).find("unknown command \"nope\"") != std::string::npos);
  CHECK(Complaint({"--prefix", "del", "a"}).starts_with("unknown flag: --prefix"));
  CHECK(Complaint({"member", "nope"}).find("\"kvctl member\"") != std::string::npos);
  CHECK(Complaint({"get", "a", "--nope"}).find("unknown flag: --nope") != std::string::npos);
  CHECK(Complaint({"get", "-5"}).find("unknown shorthand flag: '5'") != std::string::npos);
  CHECK(Complaint({"get", "---x"}).starts_with("unknown flag: ---x"));
  CHECK(Complaint({"get.put", "a"}).starts_with("unknown command \"get.put\""));
  CHECK(Complaint({"get", "a", "--limit", "x"}).find("--limit") != std::string::npos);
  CHECK(Complaint({"get", "a", "--prefix=maybe"}).find("true or false") != std::string::npos);
  CHECK(Complaint({"get", "a", "--command-timeout", "5"}).find("5s") != std::string::npos);
  CHECK(Complaint({"get", "a", "--limit"}) == "flag needs an argument: --limit");
}

TEST_CASE("a flag on the command line overrides its environment variable") {
  Variables environment = {
      {"KVCTL_WRITE_OUT", "json"}, {"KVCTL_CLUSTER", "true"}, {"KVCTL_LIMIT", "5"}, {"HOME", "/"}};
  std::vector<std::string> warnings;

  auto arguments = Read({"endpoint", "status"});
  REQUIRE(AddEnvironment(Root(), GlobalFlags(), environment, "KVCTL", *arguments, warnings).ok());
  CHECK(arguments->write_out == "json");
  CHECK(arguments->TextOf("cluster") == "true");  // A flag of the parent command.
  CHECK(warnings == std::vector<std::string>{"unrecognized environment variable KVCTL_LIMIT"});

  // Also if the value of the variable is invalid or the flag is a list.
  environment = {{"KVCTL_WRITE_OUT", "json"},
                 {"KVCTL_ENDPOINTS", "one:2379,two:2379"},
                 {"KVCTL_HEX", "perhaps"},
                 {"KVCTL_DISCOVERY_SRV", "db.example"},
                 {"KVCTL_AUTH_JWT_TOKEN", "token"}};
  auto both = Read({"get", "a", "-w", "fields", "--endpoints", "three:2379", "--hex=false",
                    "--user", "root:secret"});
  REQUIRE(AddEnvironment(Root(), GlobalFlags(), environment, "KVCTL", *both, warnings).ok());
  CHECK(both->write_out == "fields");
  CHECK(both->endpoints == std::vector<std::string>{"three:2379"});
  CHECK_FALSE(both->hex);
  // --endpoints and --user replace these two settings.
  CHECK(both->discovery_srv.empty());
  CHECK(both->auth_jwt_token.empty());

  auto wrong = Read({"get", "a"});
  absl::Status status =
      AddEnvironment(Root(), GlobalFlags(), {{"KVCTL_HEX", "perhaps"}}, "KVCTL", *wrong, warnings);
  CHECK(std::string(status.message()).find("KVCTL_HEX") != std::string::npos);
}

std::set<std::string> Offered(std::vector<std::string> words, const std::string& begun) {
  words.push_back(begun);
  std::set<std::string> offered;
  for (const Candidate& candidate : Complete(Root(), GlobalFlags(), words)) {
    offered.insert(candidate.word);
  }
  return offered;
}

TEST_CASE("every command has help and completion for its flags") {
  std::function<void(const Command&, std::vector<std::string>)> visit =
      [&](const Command& command, std::vector<std::string> path) {
        for (const Command& child : command.children) {
          if (child.hidden) continue;
          std::vector<std::string> words = path;
          words.emplace_back(child.name);
          auto arguments = Read(words);
          REQUIRE(arguments.ok());
          std::vector<Flag> all = GlobalFlags();
          all.insert(all.end(), arguments->flags.begin(), arguments->flags.end());
          for (const Flag& flag : all) {
            INFO(flag.name);
            CHECK(std::ranges::count(all, flag.field, &Flag::field) == 1);
            CHECK(std::ranges::count(all, flag.name, &Flag::name) == 1);
            CHECK((flag.letter == 0 || std::ranges::count(all, flag.letter, &Flag::letter) == 1));
            CHECK((flag.default_string.empty() ||
                   flag.Check(std::string(flag.default_string), "").ok()));
          }
          words.emplace_back("--help");
          CHECK(Read(words)->help);
          words.pop_back();
          std::string help = Help(*arguments);
          CHECK(help.find(child.summary) != std::string::npos);
          for (const Flag& flag : arguments->flags) {
            INFO(flag.name);
            CHECK(help.find("--" + std::string(flag.name)) != std::string::npos);
            CHECK_FALSE(flag.help.empty());
          }
          CHECK(Offered(path, "").contains(std::string(child.name)));
          for (const Flag& flag : arguments->flags) {
            INFO(flag.name);
            CHECK(Offered(words, "-").contains("--" + std::string(flag.name)));
          }
          visit(child, words);
        }
      };
  visit(Root(), {});
}

TEST_CASE("completion offers commands, flags and values") {
  using Words = std::set<std::string>;
  CHECK(Offered({}, "endp") == Words{"endpoint"});
  CHECK(Offered({"--endpoints", "lease", "lease"}, "g") == Words{"grant"});
  CHECK(Offered({"lease", "--hex"}, "re") == Words{"revoke"});
  CHECK(Offered({"compare"}, "--dest-c") == Words{"--dest-cacert", "--dest-cert"});
  CHECK(Offered({"check"}, "") == Words{"cluster"});  // Hidden commands are not offered.
  for (const char* flag : {"-w", "-yw", "--write-out"})
    CHECK(Offered({"get", flag}, "j") == Words{"json"});
  CHECK(Offered({"get"}, "--write-out=j") == Words{"--write-out=json"});
  // Data, flags without choices, and unknown flags.
  CHECK(Offered({"put"}, "").empty());
  CHECK(Offered({"nope"}, "").empty());
  CHECK(Offered({"put", "--lease"}, "").empty());
  CHECK(Offered({"get", "--"}, "--w").empty());
  CHECK(Offered({"get"}, "--nothing=").empty());
  CHECK(Offered({"get"}, "-w=").empty());
}

TEST_CASE("the position of -- is known, and so are the variables of watch") {
  CHECK_FALSE(Read({"watch", "a", "b"})->separator);
  CHECK(Read({"watch", "a", "--rev=1", "--", "echo", "--", "-x"})->separator == size_t{1});
  CHECK(Read({"watch", "a", "--user", "--", "--", "a"})->separator == size_t{1});
  CHECK(Read({"watch", "--", "echo"})->separator == size_t{0});

  auto arguments = Read({"watch"});
  std::vector<std::string> warnings;
  REQUIRE(AddEnvironment(Root(), GlobalFlags(), {{"KVCTL_WATCH_KEY", "a"}, {"KVCTL_WATCH", "a"}},
                         "KVCTL", *arguments, warnings)
              .ok());
  CHECK(warnings == std::vector<std::string>{"unrecognized environment variable KVCTL_WATCH"});
}

TEST_CASE("watch arguments become a request") {
  auto order = [](const std::vector<std::string>& words) {
    return WatchRequestFrom(Read(words)->As<WatchArguments>());
  };
  CHECK(order({"watch", "a"})->range_end().empty());
  CHECK(order({"watch", "a", "--prefix"})->range_end() == "b");
  CHECK(order({"watch", "a", "c", "--rev", "7"})->range_end() == "c");
  CHECK(order({"watch", "a", "c", "--rev", "7"})->start_revision() == 7);
  CHECK(order({"watch", "a", "--prev-kv"})->prev_kv());
  CHECK(order({"watch", "a", "--progress-notify"})->progress_notify());
  CHECK(order({"watch"}).status().code() == absl::StatusCode::kInvalidArgument);
  CHECK(order({"watch", "a", "b", "c"}).status().code() == absl::StatusCode::kInvalidArgument);
  CHECK(order({"watch", "a", "b", "--prefix"}).status().code() ==
        absl::StatusCode::kInvalidArgument);
}

TEST_CASE("--prefix and --from-key become ranges") {
  CHECK(EndOfPrefix("a") == "b");
  CHECK(EndOfPrefix("a\xff") == "b");
  CHECK(EndOfPrefix("\xff\xff") == std::string(1, '\0'));

  auto range = [](const std::vector<std::string>& words) {
    return *RangeRequestFrom(Read(words)->As<GetArguments>());
  };
  const std::string zero(1, '\0');
  CHECK(range({"get", "a", "--prefix"}).range_end() == "b");
  CHECK(range({"get", "a", "--from-key"}).range_end() == zero);
  CHECK(range({"get", "", "--prefix"}).key() == zero);
  CHECK(range({"get", "", "--prefix"}).range_end() == zero);
  CHECK(range({"get", "a", "c"}).range_end() == "c");
  CHECK(range({"get", "a", "--order", "ascend"}).sort_order() == etcdserverpb::RangeRequest::NONE);
  CHECK(range({"get", "a", "--sort-by", "modify"}).sort_target() ==
        etcdserverpb::RangeRequest::MOD);
  CHECK(RangeRequestFrom(Read({"get", "a", "--prefix", "--from-key"})->As<GetArguments>())
            .status()
            .code() == absl::StatusCode::kInvalidArgument);
  CHECK(RangeRequestFrom(Read({"get", "a", "--order", "UP"})->As<GetArguments>()).status().code() ==
        absl::StatusCode::kUnimplemented);
}

}  // namespace
}  // namespace kv::kvctl
