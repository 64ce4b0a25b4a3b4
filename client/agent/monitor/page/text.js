/* text.js: every sentence of the page, in each language. */
"use strict";

const LANGUAGES = ["en", "vi"];

/* Each entry has one string per language. {name} is a placeholder. In "one|other", the value of
 * {n} selects the form. */
const TEXT = {
  "cluster": ["Cluster {id} · epoch {epoch} · {partitions} partitions · {replicas} replicas",
    "Cụm {id} · epoch {epoch} · {partitions} phân vùng · {replicas} bản sao"],
  "updated": ["Updated at {time}", "Cập nhật lúc {time}"],
  "theme.dark": ["Dark", "Nền tối"],
  "theme.light": ["Light", "Nền sáng"],
  "seconds": ["{n} s", "{n} giây"],
  "minutes": ["{n} min", "{n} phút"],
  "hours": ["{n} h", "{n} giờ"],
  "days": ["{n} day|{n} days", "{n} ngày"],

  "stale.silent": ["The monitor does not respond", "Mất kết nối với trình giám sát"],
  "stale.old": ["This data is stale", "Dữ liệu này đã cũ"],
  "stale.age": ["The figures below are from {time}, {age} ago.",
    "Số liệu bên dưới được ghi nhận lúc {time}, cách đây {age}."],
  "stale.next": ["Check that kho monitor is running, or query the cluster directly.",
    "Hãy kiểm tra kho monitor có đang chạy không, hoặc truy vấn trực tiếp cụm."],

  "health.healthy": ["Healthy", "Ổn định"],
  "health.degraded": ["Degraded", "Suy giảm"],
  "health.unavailable": ["Unavailable", "Gián đoạn"],
  "health.unknown": ["Unknown", "Chưa rõ"],
  "summary.available": ["All records are readable and writable.",
    "Mọi bản ghi đều đọc và ghi được."],
  "summary.both": ["{share} of records cannot be read or written.",
    "{share} số bản ghi không đọc và không ghi được."],
  "summary.unreadable": ["{share} of records cannot be read.",
    "{share} số bản ghi không đọc được."],
  "summary.damaged": ["{share} of records may be unreadable: no intact replica responds.",
    "{share} số bản ghi có thể không đọc được: không có bản sao nguyên vẹn nào phản hồi."],
  "summary.unwritable": ["{share} of records cannot be written.",
    "{share} số bản ghi không ghi được."],
  "summary.none": ["Records cannot be read or written.", "Không thể đọc hay ghi bản ghi."],
  "summary.waiting": ["Waiting for the first check of the cluster.",
    "Đang chờ lần kiểm tra cụm đầu tiên."],
  "summary.stale": ["The cluster's current state is not known.",
    "Không xác định được trạng thái hiện tại của cụm."],
  "copies.all": ["Every record has all its copies.", "Mọi bản ghi đều có đủ bản sao."],
  "copies.short": ["{share} of records are short of copies; some have only {min} of {wanted}.",
    "{share} số bản ghi thiếu bản sao; có bản ghi chỉ còn {min}/{wanted} bản."],
  "margin.nodes": ["The cluster can lose any one node.|The cluster can lose any {n} nodes.",
    "Cụm vẫn hoạt động nếu mất {n} nút bất kỳ."],
  "margin.zones": ["The cluster can lose any one zone.|The cluster can lose any {n} zones.",
    "Cụm vẫn hoạt động nếu mất trọn {n} vùng bất kỳ."],
  "margin.critical": ["One more failure in zone {zones} can make some records unavailable.",
    "Thêm một sự cố ở vùng {zones} có thể làm gián đoạn một phần dữ liệu."],
  "margin.none": ["One more failure can make some records unavailable.",
    "Thêm một sự cố nữa có thể làm gián đoạn một phần dữ liệu."],
  "rebalancing": ["A rebalance is in progress.", "Cụm đang tái cân bằng dữ liệu."],
  "more": ["{n} more is listed by kho status.|{n} more are listed by kho status.",
    "Xem thêm {n} mục bằng lệnh kho status."],
  "since": ["since {time}", "từ {time}"],

  "cause.ECONNREFUSED": ["connection refused", "kết nối bị từ chối"],
  "cause.ECONNRESET": ["connection reset", "kết nối bị ngắt"],
  "cause.ETIMEDOUT": ["timed out", "quá thời gian chờ"],
  "cause.EDEADLINE": ["no response in time", "không phản hồi kịp"],
  "cause.EUNAVAILABLE": ["too few replicas respond", "không đủ bản sao phản hồi"],
  "cause.EINDOUBT": ["too few replicas confirmed the write", "không đủ bản sao xác nhận đã ghi"],
  "cause.ENOSPACE": ["no disk space", "hết dung lượng đĩa"],
  "cause.EHOSTUNREACH": ["no route to the host", "không tới được máy chủ"],
  "cause.EPLAINTEXT": ["a certificate is required", "cần có chứng thư số"],
  "cause.ECERTEXPIRED": ["the monitor's certificate has expired",
    "chứng thư số của trình giám sát đã hết hạn"],
  "cause.ECERTREVOKED": ["the monitor's certificate is revoked",
    "chứng thư số của trình giám sát đã bị thu hồi"],
  "cause.ENODEEXPIRED": ["its certificate has expired", "chứng thư số của nút đã hết hạn"],
  "cause.ENETUNREACH": ["network unreachable", "không tới được mạng"],

  "problem.node_down": ["{node} is down", "Nút {node} mất liên lạc"],
  "problem.node_wiped": ["{node} runs on a new data directory",
    "Nút {node} đang chạy trên thư mục dữ liệu mới"],
  "problem.node_moved": ["{node} has moved to another address", "Nút {node} đã đổi địa chỉ"],
  "problem.node_error": ["{node} responds with an error", "Nút {node} trả về lỗi"],
  "problem.map_conflict": ["{node} has a conflicting cluster map",
    "Nút {node} giữ sơ đồ cụm bị xung đột"],
  "problem.disk_stalled": ["The disk of {node} does not respond", "Ổ đĩa của nút {node} bị treo"],
  "problem.suspect": ["{node} may have lost its last writes",
    "Nút {node} có thể đã mất các lần ghi cuối"],
  "problem.read_only": ["{node} is read-only because a disk write failed",
    "Nút {node} chỉ còn đọc được do lỗi ghi đĩa"],
  "problem.damaged": ["{node} has damaged data", "Nút {node} có dữ liệu bị hỏng"],
  "problem.audit_full": ["{node} cannot write its audit log and refuses requests",
    "Nút {node} không ghi được nhật ký kiểm toán nên từ chối yêu cầu"],
  "problem.disk_full": ["The disk of {node} is full", "Ổ đĩa của nút {node} đã đầy"],
  "problem.memory_full": ["{node} is out of memory and refuses new keys",
    "Nút {node} hết bộ nhớ nên từ chối khóa mới"],
  "problem.disk_low": ["{node} is low on disk space and refuses writes",
    "Nút {node} sắp đầy đĩa nên từ chối ghi"],
  "problem.writes_stalled": ["Writes on {node} are stalled", "Việc ghi trên nút {node} bị nghẽn"],
  "problem.connections_full": ["{node} refuses new connections", "Nút {node} từ chối kết nối mới"],
  "problem.map_outdated": ["{node} has an outdated cluster map",
    "Nút {node} đang dùng sơ đồ cụm cũ"],
  "problem.clock_behind": ["The clock of {node} is behind", "Đồng hồ của nút {node} chạy chậm"],
  "problem.clock_ahead": ["The clock of {node} is ahead", "Đồng hồ của nút {node} chạy nhanh"],
  "problem.probe_failed": ["A test write or read failed", "Phép thử ghi và đọc thất bại"],
  "problem.rebalance_blocked": ["The rebalance is blocked", "Việc tái cân bằng đang bị chặn"],
  "problem.machine_shared": ["Some partitions have two replicas on one machine",
    "Một số phân vùng có hai bản sao trên cùng một máy"],
  "problem.no_response": ["No node responds", "Không nút nào phản hồi"],

  "warning.one_machine": ["All nodes report the same machine.", "Mọi nút đều báo cùng một máy."],
  "warning.zones_shared": ["Some partitions have two replicas in one zone.",
    "Một số phân vùng có hai bản sao nằm cùng một vùng."],
  "warning.zones_unequal": ["The zones are unequal, so {node} holds more than its share.",
    "Các vùng không đều nhau nên nút {node} phải chứa nhiều dữ liệu hơn."],
  "warning.versions_mixed": ["The nodes run different versions.",
    "Các nút đang chạy phiên bản khác nhau."],
  "warning.replicas_differ": ["Some replicas differ, and no repair daemon is working.",
    "Một số bản sao lệch nhau và dịch vụ sửa chữa không hoạt động."],
  "warning.scrub_overdue": ["The scrub of {node} is overdue.",
    "Nút {node} đã quá hạn rà soát dữ liệu."],
  "warning.uring_refused": ["{node} is slower, because its kernel refuses io_uring. Its log has the remedy.",
    "{node} chạy chậm hơn vì nhân hệ điều hành từ chối io_uring. Nhật ký của nút nêu cách khắc phục."],
  "warning.certificate_rejected": ["{node} has rejected its new certificate files.",
    "Nút {node} không chấp nhận các tệp chứng thư số mới."],
  "warning.certificate_expiring": ["The certificate of {principal} expires on {date}.",
    "Chứng thư số của {principal} hết hạn ngày {date}."],
  "warning.signer_expiring": ["The cluster map was signed with a certificate valid until {date}.",
    "Sơ đồ cụm được ký bằng chứng thư số có hạn đến ngày {date}."],
  "warning.grant_ending": ["A grant ends on {date}.", "Có quyền truy cập hết hạn vào ngày {date}."],
  "warning.quota_filling": ["Collection {collection} uses {share} of its quota.",
    "Bộ dữ liệu {collection} đã dùng {share} hạn mức."],
  "warning.probe_denied": ["The test write was not allowed.", "Phép ghi thử bị từ chối quyền."],
  "warning.audit_backlog": ["{node} has a large backlog of audit entries.",
    "Nút {node} tồn đọng nhiều nhật ký kiểm toán chưa thu thập."],
  "warning.version_lead": [
    "New versions are up to {lead} ahead of the nodes' clocks, so new records expire that " +
      "much later.",
    "Phiên bản mới đi trước đồng hồ của các nút tới {lead}, nên bản ghi mới sẽ hết hạn muộn " +
      "hơn chừng đó."],
  "warning.no_auditor": ["No auditor is listed, so old audit entries are dropped.",
    "Chưa đăng ký kiểm toán viên nên nhật ký kiểm toán cũ sẽ bị xóa."],
  "warning.erasure_overdue": ["{node} has not completed an erasure within 72 hours.",
    "Nút {node} chưa xóa vĩnh viễn xong dữ liệu sau 72 giờ."],
  "warning.hold_incomplete": ["A legal hold is incomplete, and does not count yet.",
    "Một bản lưu giữ pháp lý chưa sao chép xong nên chưa có hiệu lực."],
  "warning.directory_lost": ["An old data directory of {node} has not been erased.",
    "Thư mục dữ liệu cũ của nút {node} chưa được xóa vĩnh viễn."],
  "warning.key_rotating": ["{node} still needs an old master key.",
    "Nút {node} vẫn cần khóa chủ cũ."],
  "warning.other_nodes": ["The same applies to {n} more node.|The same applies to {n} more nodes.",
    "Còn {n} nút khác cũng như vậy."],
  "warning.others": ["{n} more will follow soon.", "Còn {n} trường hợp khác sắp hết hạn."],

  "next": ["Next:", "Việc cần làm:"],
  "next.estimate": ["(about {duration})", "(khoảng {duration})"],
  "next.start_or_replace": [
    "Start node {node}. If it is lost, replace it with an empty node.",
    "Khởi động nút {node}. Nếu nút đã hỏng hẳn, hãy thay bằng một nút trống."],
  "next.start_or_remove": [
    "Start node {node}. It holds no partitions, so you can also remove it.",
    "Khởi động nút {node}. Nút không còn giữ phân vùng nào nên cũng có thể gỡ nút."],
  "next.start_authority": [
    "Start node {node}. It is the map authority. Only if it is permanently lost, see 'The map" +
      " authority is lost' in the runbook.",
    "Khởi động nút {node}. Đây là nút quản lý sơ đồ. Chỉ khi nút đã hỏng hẳn mới làm theo mục" +
      " 'The map authority is lost' trong sổ tay vận hành."],
  "next.start_all": [
    "Start node {node} and any other node that is down. If a data directory is permanently " +
      "lost, create a new one with 'kho-node init'.",
    "Khởi động nút {node} và các nút mất liên lạc khác. Nếu một thư mục dữ liệu đã mất hẳn, " +
      "hãy tạo thư mục mới bằng 'kho-node init'."],
  "next.restart_or_replace": [
    "Node {node} does not respond in time. Check it and its network, or restart it. If it is " +
      "lost, replace it with an empty node.",
    "Nút {node} không phản hồi kịp. Hãy kiểm tra nút và mạng, hoặc khởi động lại nút. Nếu nút" +
      " đã hỏng hẳn, hãy thay bằng một nút trống."],
  "next.restart_or_remove": [
    "Node {node} does not respond in time. Check it and its network, or restart it. It holds " +
      "no partitions, so you can also remove it.",
    "Nút {node} không phản hồi kịp. Hãy kiểm tra nút và mạng, hoặc khởi động lại nút. Nút " +
      "không còn giữ phân vùng nào nên cũng có thể gỡ nút."],
  "next.restart_authority": [
    "Node {node} does not respond in time. Check it and its network, or restart it. It is the" +
      " map authority. Only if it is permanently lost, see 'The map authority is lost' in the " +
      "runbook.",
    "Nút {node} không phản hồi kịp. Hãy kiểm tra nút và mạng, hoặc khởi động lại nút. Đây là " +
      "nút quản lý sơ đồ. Chỉ khi nút đã hỏng hẳn mới làm theo mục 'The map authority is lost' " +
      "trong sổ tay vận hành."],
  "next.restart_all": [
    "Check or restart node {node} and any other node that is down. If a data directory is " +
      "permanently lost, create a new one with 'kho-node init'.",
    "Kiểm tra hoặc khởi động lại nút {node} và các nút mất liên lạc khác. Nếu một thư mục " +
      "dữ liệu đã mất hẳn, hãy tạo thư mục mới bằng 'kho-node init'."],
  "next.start_local": [
    "Start node {node} of the local cluster.",
    "Khởi động nút {node} của cụm cục bộ."],
  "next.other_cluster": [
    "The nodes at these addresses belong to another cluster. If the cluster was recreated, " +
      "restart this command, or reload the monitor, to adopt it.",
    "Các nút ở những địa chỉ này thuộc một cụm khác. Nếu cụm đã được tạo lại, hãy khởi động " +
      "lại hoặc nạp lại trình giám sát để chuyển sang cụm mới."],
  "next.repair_node": [
    "Repair node {node}. If the repair exits with code 5, data may be lost: see 'kho repair " +
      "exits with code 5' in the runbook, and run 'kho repair --accept-loss'.",
    "Sửa chữa nút {node}. Nếu lệnh kết thúc với mã 5, dữ liệu có thể đã mất: xem mục 'kho " +
      "repair exits with code 5' trong sổ tay vận hành rồi chạy 'kho repair --accept-loss'."],
  "next.repair_map": [
    "Run a repair to give node {node} the current map.",
    "Chạy sửa chữa để gửi sơ đồ cụm hiện hành tới nút {node}."],
  "next.set_addresses": [
    "Record the new addresses in the map.",
    "Cập nhật các địa chỉ mới vào sơ đồ cụm."],
  "next.set_address": [
    "Record the new address of node {node} in the map.",
    "Cập nhật địa chỉ mới của nút {node}."],
  "next.readmit": [
    "If node {node} was reinitialised, readmit it, and then run 'kho repair'.",
    "Nếu nút {node} đã được khởi tạo lại, hãy nhận lại nút rồi chạy 'kho repair'."],
  "next.force_authority": [
    "Node {node} was the map authority. Only if the old data directories are permanently " +
      "lost, name another authority, and run 'kho status' again.",
    "Nút {node} từng giữ quyền đổi bản đồ cụm. Chỉ khi các thư mục dữ liệu cũ đã mất hẳn, " +
      "hãy giao quyền cho nút khác rồi chạy lại 'kho status'."],
  "next.accept_loss": [
    "Too many replicas are damaged, so some writes may be lost. To copy the surviving " +
      "records to all replicas, accept the loss. The command first repairs what it can, lists " +
      "the rest and asks.",
    "Quá nhiều bản sao bị hỏng nên một số lần ghi có thể đã mất. Để chép các bản ghi còn " +
      "lại sang mọi bản sao, hãy chấp nhận mất mát. Lệnh sẽ sửa những gì sửa được, liệt kê " +
      "phần còn lại rồi hỏi xác nhận."],
  "next.check_node": [
    "Check the address and the log of node {node}.",
    "Kiểm tra địa chỉ và nhật ký của nút {node}."],
  "next.check_nodes": [
    "Check that the nodes are running, and that this machine can reach them.",
    "Kiểm tra các nút có đang chạy và máy này có kết nối được tới chúng không."],
  "next.read_logs": [
    "Read the logs of the nodes, and check their disks and network.",
    "Xem nhật ký của các nút, kiểm tra ổ đĩa và mạng."],
  "next.explain_rebalance": [
    "Find out what blocks the rebalance.",
    "Tìm nguyên nhân khiến việc tái cân bằng bị chặn."],
  "next.finish_rebalance": [
    "Unless another command is running the rebalance, finish it.",
    "Nếu không có lệnh nào đang chạy tái cân bằng, hãy chạy tiếp cho xong."],
  "next.finish_rebalance_etcd": [
    "Unless another command is running the rebalance, finish it (this needs the etcd " +
      "options).",
    "Nếu không có lệnh nào đang chạy tái cân bằng, hãy chạy tiếp cho xong (cần các tùy chọn " +
      "etcd)."],
  "next.await_rebalance": [
    "Wait for the rebalance to finish.",
    "Chờ tái cân bằng hoàn tất."],
  "next.repair_differences": [
    "Unless writes in flight explain the differences, repair them.",
    "Nếu chênh lệch không phải do dữ liệu đang được ghi, hãy chạy sửa chữa."],
  "next.add_zone": [
    "Add a node in another zone, or correct the zone of a node.",
    "Thêm nút ở một vùng khác, hoặc sửa lại vùng của một nút."],
  "next.spread_replicas": [
    "Spread the replicas over the zones.",
    "Phân bố lại bản sao ra các vùng."],
  "next.spread_machines": [
    "Spread the replicas over the machines.",
    "Phân bố lại bản sao ra các máy."],
  "next.add_machine": [
    "Add a node on another machine. If the machines are clones of one image, set the option 'machine' of their nodes instead.",
    "Thêm nút trên một máy khác. Nếu các máy được nhân bản từ cùng một ảnh đĩa, hãy đặt tùy chọn 'machine' cho các nút."],
  "next.grow_zone": [
    "Add a node to the zone of node {node}.",
    "Thêm nút vào vùng của nút {node}."],
  "next.finish_upgrade": [
    "Finish the upgrade, one node at a time.",
    "Nâng cấp nốt các nút còn lại, lần lượt từng nút."],
  "next.check_scrub": [
    "Check the option --scrub-days of node {node}.",
    "Kiểm tra tùy chọn --scrub-days của nút {node}."],
  "next.check_certificate": [
    "The nodes refuse this client. Check its certificate, which --certs names.",
    "Các nút từ chối máy khách này. Kiểm tra chứng thư số trong tùy chọn --certs."],
  "next.check_node_certificate": [
    "Check the certificate files and the log of node {node}.",
    "Kiểm tra các tệp chứng thư số và nhật ký của nút {node}."],
  "next.check_ca": [
    "This client does not trust the nodes' CA. Check that --certs names a certificate of this cluster, and that its ca.pem is up to date.",
    "Máy khách này không tin cậy CA của các nút. Kiểm tra rằng --certs trỏ tới chứng thư số của cụm này và ca.pem đã được cập nhật."],
  "next.check_node_certificates": [
    "Check that each node runs with --certs, and has a valid certificate for its own name.",
    "Kiểm tra rằng mỗi nút chạy với --certs và có chứng thư số hợp lệ mang tên của nút đó."],
  "next.sign_unsigned": [
    "The map has no valid signature. Sign it with an admin's certificate.",
    "Sơ đồ cụm không có chữ ký hợp lệ. Hãy ký bằng chứng thư số quản trị."],
  "next.renew_certificate": [
    "Renew the certificate, and install it. No restart is needed.",
    "Gia hạn rồi cài đặt chứng thư số. Không cần khởi động lại."],
  "next.sign_map": [
    "Sign the map with an admin's certificate that lasts longer.",
    "Ký lại sơ đồ cụm bằng chứng thư số quản trị có hạn dài hơn."],
  "next.extend_grant": [
    "If the service still needs the grant, add it again with a later end.",
    "Nếu dịch vụ vẫn cần quyền này, hãy cấp lại với thời hạn dài hơn."],
  "next.raise_quota": ["Raise the quota, or delete records.", "Tăng hạn mức hoặc xóa bớt bản ghi."],
  "next.check_collector": [
    "Check that 'kho-agent audit' runs for each listed auditor.",
    "Kiểm tra rằng 'kho-agent audit' đang chạy cho từng kiểm toán viên đã đăng ký."],
  "next.add_auditor": [
    "Run 'kho-agent audit' with an auditor's certificate, and list that auditor.",
    "Chạy 'kho-agent audit' bằng chứng thư số của kiểm toán viên, rồi đăng ký kiểm toán viên đó."],
  "next.repeat_hold": [
    "Unless the hold is still being copied, repeat the command that began it.",
    "Nếu việc sao chép đã dừng, hãy chạy lại lệnh đã tạo bản lưu giữ này."],
  "next.check_erasure": [
    "Check the free disk space, the option --compact-rate and the log of node {node}.",
    "Kiểm tra dung lượng đĩa trống, tùy chọn --compact-rate và nhật ký của nút {node}."],
  "next.destroy_directory": [
    "Destroy or wipe the old disk, and then declare that you have.",
    "Tiêu hủy hoặc xóa sạch ổ đĩa cũ, rồi xác nhận việc đó."],
  "next.keep_old_key": [
    "Keep the old master key on node {node} until no file needs it.",
    "Giữ khóa chủ cũ trên nút {node} cho đến khi không còn tệp nào cần đến."],
  "next.allow_probe": [
    "Run 'kho status' once as an admin, which creates kho.health. An auditor may not write it, and should give --no-probe.",
    "Chạy 'kho status' một lần với quyền quản trị để tạo kho.health. Kiểm toán viên không được ghi vào đó nên cần dùng --no-probe."],
  "next.disk_stalled": ["Check the disk and the kernel log of {node}.",
    "Kiểm tra ổ đĩa và nhật ký kernel của nút {node}."],
  "next.read_only": ["Check the disk of {node}, then restart or replace the node.",
    "Kiểm tra ổ đĩa của nút {node}, rồi khởi động lại hoặc thay nút."],
  "next.audit_full": [
    "Check the disk of {node}, and run 'kho-agent audit' for each listed auditor, or raise" +
      " --audit-max.",
    "Kiểm tra ổ đĩa của nút {node}, chạy 'kho-agent audit' cho từng kiểm toán viên đã đăng ký," +
      " hoặc tăng --audit-max."],
  "next.disk_full": ["Enlarge the file system of {node}, remove other files, or empty kho's trash.",
    "Mở rộng ổ đĩa của nút {node}, xóa các tệp không thuộc kho, hoặc dọn thùng rác của kho."],
  "next.memory_full": ["Raise --memory on {node}, and restart it.",
    "Tăng --memory rồi khởi động lại nút {node}."],
  "next.disk_low": ["Enlarge the file system of {node}, remove other files, or empty kho's trash.",
    "Mở rộng ổ đĩa của nút {node}, xóa các tệp không thuộc kho, hoặc dọn thùng rác của kho."],
  "next.writes_stalled": ["Read the log of {node}, and check its limits on files and memory.",
    "Xem nhật ký của nút {node}, kiểm tra giới hạn số tệp và bộ nhớ."],
  "next.connections_full": ["Raise --connections on {node}, and restart it.",
    "Tăng --connections rồi khởi động lại nút {node}."],
  "next.clock_behind": ["Synchronise the clock of {node}.", "Đồng bộ đồng hồ của nút {node}."],
  "next.clock_ahead": ["Synchronise the clock of {node}.", "Đồng bộ đồng hồ của nút {node}."],

  "quality.correct": ["Correct", "Đúng"],
  "quality.complete": ["Complete", "Đủ"],
  "quality.clean": ["Clean", "Sạch"],
  "quality.live": ["Live", "Sống"],
  "tone.good": ["OK", "Đạt"],
  "tone.warn": ["Attention", "Cần chú ý"],
  "tone.bad": ["Failing", "Không đạt"],
  "tone.none": ["Unknown", "Chưa rõ"],
  "unmeasured": ["Not measured", "Chưa đo được"],
  "correct.blocks": ["{n} corrupt block|{n} corrupt blocks", "{n} khối dữ liệu hỏng"],
  "correct.scrub": ["Oldest scrub: {age} ago", "Lần rà soát cũ nhất: {age} trước"],
  "correct.unscrubbed": ["Nothing to scrub yet", "Chưa có dữ liệu cần rà soát"],
  "complete.short": ["{n} partition lacks a copy|{n} partitions lack a copy",
    "{n} phân vùng thiếu bản sao"],
  "complete.agree": ["The replicas agree", "Các bản sao khớp nhau"],
  "complete.rest_agree": ["The remaining replicas agree", "Các bản sao còn lại khớp nhau"],
  "complete.differ": ["Replicas differ in {n} partition|Replicas differ in {n} partitions",
    "Bản sao lệch nhau ở {n} phân vùng"],
  "complete.unknown": ["The replicas were not compared", "Chưa đối chiếu được các bản sao"],
  "clean.dead": ["{bytes} of dead data", "{bytes} dữ liệu thừa"],
  "clean.tombstones": ["{n} tombstone awaits purge|{n} tombstones await purge",
    "{n} dấu xóa đang chờ dọn"],
  "live.ok": ["Write {write}, read {read}", "Ghi {write}, đọc {read}"],
  "live.probe": ["A probe was written and read back", "Đã ghi thử và đọc lại thành công"],
  "live.failed": ["The probe failed", "Phép thử thất bại"],

  "nodes": ["Zones and nodes", "Vùng và nút"],
  "nodes.count": ["{up} of {n} respond", "{up}/{n} nút phản hồi"],
  "nodes.bars": ["the bars show disk use", "thanh ngang là mức dùng đĩa"],
  "zone.none": ["No zone", "Chưa gán vùng"],
  "node.disk": ["Disk", "Ổ đĩa"],
  "node.memory": ["Memory", "Bộ nhớ"],
  "node.commit": ["Commit p99", "Commit p99"],
  "node.safe": ["Safe to stop", "Có thể dừng"],
  "node.no_version": ["version unknown", "chưa rõ phiên bản"],
  "yes": ["yes", "có"],
  "no": ["no", "không"],
  "state.up": ["up", "hoạt động"],
  "state.joining": ["joining", "đang gia nhập"],
  "state.draining": ["draining", "đang rút dữ liệu"],
  "state.out": ["out", "đã rút xong"],
  "state.unknown": ["unknown", "chưa rõ"],
  "state.node_down": ["down", "mất liên lạc"],
  "state.node_wiped": ["wiped", "mất dữ liệu"],
  "state.node_moved": ["moved", "đổi địa chỉ"],
  "state.node_error": ["error", "lỗi"],
  "state.map_conflict": ["map conflict", "xung đột sơ đồ"],
  "state.disk_stalled": ["disk stalled", "treo ổ đĩa"],
  "state.suspect": ["suspect", "nghi mất dữ liệu"],
  "state.read_only": ["read-only", "chỉ đọc"],
  "state.damaged": ["damaged", "hỏng dữ liệu"],
  "state.disk_full": ["disk full", "đầy đĩa"],
  "state.memory_full": ["memory full", "đầy bộ nhớ"],
  "state.disk_low": ["disk low", "sắp đầy đĩa"],
  "state.writes_stalled": ["writes stalled", "nghẽn ghi"],
  "state.connections_full": ["connections full", "hết chỗ kết nối"],
  "state.map_outdated": ["outdated map", "sơ đồ cũ"],
  "state.clock_behind": ["clock behind", "đồng hồ chậm"],
  "state.audit_full": ["audit full", "đầy nhật ký"],
  "state.clock_ahead": ["clock ahead", "đồng hồ nhanh"],

  "chart.rate": ["Records per second", "Số bản ghi mỗi giây"],
  "chart.latency": ["Latency, 99th percentile", "Độ trễ, phân vị 99"],
  "chart.health": ["Health", "Tình trạng cụm"],
  "chart.span": ["The last {duration}; worst per sample",
    "{duration} qua; mức xấu nhất mỗi lần đo"],
  "chart.empty": ["No data yet", "Chưa có số liệu"],
  "chart.write": ["Write", "Ghi"],
  "chart.read": ["Read", "Đọc"],
  "chart.commit": ["Commit", "Commit"],

  "capacity": ["Capacity", "Dung lượng"],
  "capacity.used": ["{used} of {total}", "{used} / {total}"],
  "capacity.left": ["About {duration} left", "Còn khoảng {duration}"],
  "capacity.years": ["More than 3 years left", "Còn hơn 3 năm"],
  "capacity.full": ["No room left on {node}", "Nút {node} đã hết chỗ"],
  "capacity.disk": ["The disk of {node} fills first.", "Ổ đĩa của nút {node} đầy trước tiên."],
  "capacity.memory": ["The memory of {node} fills first.", "Bộ nhớ của nút {node} đầy trước tiên."],
  "capacity.steady": ["Days left: no growth measured yet.",
    "Số ngày còn lại: chưa thấy dữ liệu tăng."],

  "jobs": ["Background jobs", "Tác vụ nền"],
  "job.partitions": ["{done} of {total} partitions", "{done}/{total} phân vùng"],
  "rebalance": ["Rebalance", "Tái cân bằng"],
  "rebalance.none": ["not in progress", "không chạy"],
  "rebalance.blocked": ["blocked by {node}", "bị chặn ở nút {node}"],
  "rebalance.left": ["{bytes} to copy", "còn {bytes} cần chép"],
  "repair": ["Repair", "Sửa chữa"],
  "repair.none": ["no daemon has reported", "chưa thấy dịch vụ chạy"],
  "repair.idle": ["idle", "đang chờ"],
  "repair.finished": ["finished at {time}", "xong lúc {time}"],
  "repair.failed": ["failed", "thất bại"],
  "repair.stale": ["silent since {time}", "không báo cáo từ {time}"],
  "repair.copied": ["{n} record copied|{n} records copied", "đã chép {n} bản ghi"],
  "backup": ["Oldest backup", "Bản sao lưu cũ nhất"],
  "backup.age": ["{duration} old", "cách đây {duration}"],
  "mirror": ["Mirror", "Bản sao từ xa"],
  "mirror.lag": ["{duration} behind", "chậm {duration}"],

  "security": ["Security", "Bảo mật"],
  "security.off": ["off", "đang tắt"],
  "security.enforced": ["enforced", "bắt buộc"],
  "security.denied": ["Requests without permission", "Yêu cầu không có quyền"],
  "security.certificate": ["Next certificate expires", "Chứng thư số hết hạn sớm nhất"],
  "security.quota": ["Quota of {collection}", "Hạn mức {collection}"],
  "audit": ["Audit log", "Nhật ký kiểm toán"],
  "audit.backlog": ["{bytes} to collect", "còn {bytes} cần thu thập"],
  "audit.none": ["no auditor", "chưa có kiểm toán viên"],
  "audit.full": ["full", "đã đầy"],
  "encryption.rotation": ["Key rotation", "Đổi khóa chủ"],
  "encryption.files": ["{n} file left|{n} files left", "còn {n} tệp"],
  "erasure": ["Erasure", "Xóa vĩnh viễn"],
  "erasure.pending": ["{bytes} to rewrite", "còn {bytes} cần ghi lại"],
  "erasure.overdue": ["overdue", "quá hạn"],
  "hold": ["Legal holds", "Lưu giữ pháp lý"],
  "role.node": ["node {name}", "nút {name}"],
  "role.service": ["service {name}", "dịch vụ {name}"],
  "role.monitor": ["monitor {name}", "trình giám sát {name}"],
  "role.auditor": ["auditor {name}", "kiểm toán viên {name}"],
  "role.admin": ["admin {name}", "quản trị viên {name}"],

  "events": ["Recent events", "Sự kiện gần đây"],
  "event.monitor_started": ["The monitor started.", "Trình giám sát đã khởi động."],
  "event.health_changed": ["The cluster is now {detail}.", "Cụm chuyển sang trạng thái {detail}."],
  "event.node_down": ["{node} went down.", "Nút {node} mất liên lạc."],
  "event.node_up": ["{node} is up again.", "Nút {node} đã hoạt động trở lại."],
  "event.node_restarted": ["{node} restarted.", "Nút {node} đã khởi động lại."],
  "event.node_added": ["{node} was added.", "Đã thêm nút {node}."],
  "event.node_removed": ["{node} was removed.", "Đã gỡ nút {node}."],
  "event.condition_started": ["{node} reports: {detail}.", "Nút {node} báo: {detail}."],
  "event.condition_ended": ["{node} no longer reports: {detail}.", "Nút {node} hết báo: {detail}."],
  "event.map_changed": ["The cluster map is now at epoch {detail}.",
    "Sơ đồ cụm chuyển sang epoch {detail}."],
  "event.rebalance_started": ["A rebalance started.", "Bắt đầu tái cân bằng."],
  "event.rebalance_finished": ["The rebalance finished.", "Đã tái cân bằng xong."],
  "event.repair_finished": ["A repair finished.", "Đã sửa chữa xong."],
};
